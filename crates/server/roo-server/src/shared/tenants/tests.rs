use super::*;

fn tenants(clients: &[&str]) -> Tenants {
    let clients = clients.iter().enumerate().map(|(at, client)| {
        let (scheme, id) = client.split_once(':').unwrap();
        (Id::new(scheme, id), at)
    });
    Tenants {
        clients: clients.collect(),
        ..Tenants::default()
    }
}

#[test]
fn a_client_belongs_to_every_tenant_with_one_of_its_identities() {
    let tenants = tenants(&[
        "ip:10.1.0.0/16",
        "ip:10.1.2.3",
        "sasl:ann",
        "x509:CN=ann",
        "world:anyone",
    ]);
    let of = |ids: &[(&str, &str)]| {
        let ids: Vec<Id> = ids.iter().map(|(scheme, id)| Id::new(scheme, id)).collect();
        tenants.of_client(&ids).to_vec()
    };
    assert_eq!(of(&[("ip", "10.1.2.3"), ("sasl", "ann")]), [0, 1, 2, 4]);
    assert_eq!(of(&[("ip", "10.1.9.9"), ("sasl", "super")]), [0, 4]);
    assert_eq!(of(&[("ip", "10.2.2.3"), ("digest", "ann")]), [4]);
}

#[test]
fn a_tenant_waits_for_the_slower_of_its_rates() {
    let tenant = Tenant {
        name: "/app".into(),
        client: None,
        limits: ServiceLimits {
            requests_per_second: Some(10),
            bytes_per_second: Some(1000),
            watches: None,
        },
        usage: Arc::new(Usage::new(1)),
    };
    let now = Time(1000);
    tenant.charge(now, 1, 4000);
    assert_eq!(
        tenant.required_delay(now),
        Some((3000, ("bytesPerSecond", 1000)))
    );
    tenant.charge(now, 60, 0);
    assert_eq!(
        tenant.required_delay(now),
        Some((5100, ("requestsPerSecond", 10)))
    );
}

/// How many operations and bytes pass in 1,000 s if 20 connections always have such a request waiting.
fn passed(limits: ServiceLimits, operations: u64, bytes: u64) -> (u64, u64) {
    const LONGEST_MS: u64 = 1333;
    let tenant = Tenant {
        name: "/app".into(),
        client: None,
        limits,
        usage: Arc::new(Usage::new(1)),
    };
    let (mut free_at, mut passed) = ([0; 20], 0);
    for now in (0..1_000_000).step_by(100).map(Time) {
        for at in free_at.iter_mut().filter(|at| **at <= now.0) {
            *at = now.0
                + tenant
                    .required_delay(now)
                    .map_or(0, |(ms, _)| ms)
                    .min(LONGEST_MS);
            let refusal = tenant.exceeded_limit(now, operations, bytes > SMALL_BYTES, LONGEST_MS);
            if refusal.is_none() {
                tenant.charge(now, operations, bytes);
                passed += 1;
            }
        }
    }
    (passed * operations, passed * bytes)
}

#[test]
fn large_requests_do_not_get_around_a_rate() {
    let requests = ServiceLimits {
        requests_per_second: Some(10),
        ..ServiceLimits::default()
    };
    let (operations, _) = passed(requests, 100, 0);
    assert!((10_000..=10_200).contains(&operations), "{operations}");
    assert_eq!(passed(requests, 101, 0), (0, 0));
    let bytes = ServiceLimits {
        bytes_per_second: Some(10_000),
        ..ServiceLimits::default()
    };
    let (_, bytes) = passed(bytes, 1, 1_000_000);
    assert!((10_000_000..=11_000_000).contains(&bytes), "{bytes}");
}
