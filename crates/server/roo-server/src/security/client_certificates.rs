//! Remembers the certificates that clients use, so that the server can warn before they expire. With
//! an operator's own CA, it has no other record of them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use parking_lot::Mutex;
use roo_status::expiration::{NOTICE_MS, notice_ms};
use roo_tls::Lifetime;
use roo_tls::validity::Validity;
use rustls::pki_types::CertificateDer;

const MAX_CERTIFICATES: usize = 1024;
const MAX_ISSUERS: usize = 4;
/// How long to remember a certificate without a connection. It's long enough for a weekly job.
const RETENTION: Duration = Duration::from_secs(8 * 24 * 3600);

/// The certificates by subject and expiration.
#[derive(Debug, Default)]
pub(crate) struct ClientCertificates(Mutex<BTreeMap<(String, SystemTime), Entry>>);

#[derive(Debug)]
pub(crate) struct ClientCertificate {
    pub(crate) subject: String,
    pub(crate) valid: Validity,
    /// The CAs in its chain.
    pub(crate) issuers: Vec<String>,
}

#[derive(Debug)]
struct Entry {
    certificate: Arc<ClientCertificate>,
    usage: Usage,
    last_handshake: SystemTime,
    last_connected: SystemTime,
}

/// A guard that marks a certificate as used by an open connection.
pub(crate) type Usage = Arc<()>;

impl ClientCertificates {
    /// Records the chain of an accepted client.
    pub(crate) fn record(&self, chain: &[CertificateDer<'_>], now: SystemTime) -> Option<Usage> {
        let (leaf, others) = chain.split_first()?;
        let Lifetime {
            subject,
            issuer,
            valid,
        } = Lifetime::of(leaf)?;
        let others = others.iter().take(MAX_ISSUERS - 1).filter_map(Lifetime::of);
        let issuers = others.map(|it| it.issuer).chain([issuer]).collect();
        Some(self.insert(
            ClientCertificate {
                subject,
                valid,
                issuers,
            },
            now,
        ))
    }

    fn insert(&self, certificate: ClientCertificate, now: SystemTime) -> Usage {
        let key = (certificate.subject.clone(), certificate.valid.to);
        let mut entries = self.0.lock();
        let usage = entries.remove(&key).map(|it| it.usage).unwrap_or_default();
        let entry = Entry {
            certificate: Arc::new(certificate),
            usage: Arc::clone(&usage),
            last_handshake: now,
            last_connected: now,
        };
        entries.insert(key, entry);
        if entries.len() > MAX_CERTIFICATES {
            Self::prune(&mut entries, now);
        }
        // Limit: drop the certificate that is least likely to need a warning.
        if entries.len() > MAX_CERTIFICATES {
            let last = entries
                .iter()
                .max_by_key(|((_, to), it)| (it.is_short_lived(), *to));
            if let Some(key) = last.map(|(key, _)| key.clone()) {
                entries.remove(&key);
            }
        }
        usage
    }

    /// Forgets the certificates without a connection that have been renewed, or unused for long.
    fn prune(entries: &mut BTreeMap<(String, SystemTime), Entry>, now: SystemTime) {
        let (mut obsolete, mut newer) = (Vec::new(), None);
        for (key, entry) in entries.iter_mut().rev() {
            if Arc::strong_count(&entry.usage) > 1 {
                entry.last_connected = now;
            } else if newer == Some(&key.0) || entry.last_connected + RETENTION < now {
                obsolete.push(key.clone());
            }
            newer = Some(&key.0);
        }
        for key in obsolete {
            entries.remove(&key);
        }
    }

    pub(crate) fn all(&self) -> Vec<Arc<ClientCertificate>> {
        self.0
            .lock()
            .values()
            .map(|it| Arc::clone(&it.certificate))
            .collect()
    }

    /// The certificates that need a warning.
    pub(crate) fn due(&self, now: SystemTime) -> Vec<Arc<ClientCertificate>> {
        let mut entries = self.0.lock();
        Self::prune(&mut entries, now);
        let due = entries.values().filter(|it| it.is_due(now));
        due.map(|it| Arc::clone(&it.certificate)).collect()
    }
}

impl Entry {
    fn notice_ms(&self) -> u64 {
        let Validity { from, to } = self.certificate.valid;
        notice_ms(ms_between(from, to))
    }

    fn is_short_lived(&self) -> bool {
        self.notice_ms() < NOTICE_MS
    }

    fn is_due(&self, now: SystemTime) -> bool {
        let end = self.certificate.valid.to;
        if self.is_short_lived() {
            // Connections outlive these certificates, so only a handshake reveals a late renewal.
            now < end && ms_between(self.last_handshake, end) < self.notice_ms()
        } else {
            ms_between(now, end) < NOTICE_MS
        }
    }
}

/// The time from `from` to `to`, or 0 if that is negative.
pub(crate) fn ms_between(from: SystemTime, to: SystemTime) -> u64 {
    let time = to.duration_since(from).unwrap_or_default();
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn day(number: u64) -> SystemTime {
        SystemTime::UNIX_EPOCH + Duration::from_secs(number * 86_400)
    }

    fn until(subject: &str, last_day: u64) -> ClientCertificate {
        ClientCertificate {
            subject: subject.into(),
            valid: Validity {
                from: day(0),
                to: day(last_day),
            },
            issuers: Vec::new(),
        }
    }

    #[test]
    fn a_warning_ends_when_all_instances_have_switched_or_the_client_is_gone() {
        let seen = ClientCertificates::default();
        let old = seen.insert(until("app", 365), day(1));
        assert!(seen.due(day(334)).is_empty());
        seen.insert(until("app", 700), day(340));
        assert_eq!(seen.due(day(340)).len(), 1);
        drop(old);
        assert!(seen.due(day(340)).is_empty());
        seen.insert(until("job", 365), day(340));
        assert_eq!(seen.due(day(347)).len(), 1);
        assert!(seen.due(day(349)).is_empty());
    }

    #[test]
    fn a_short_lived_certificate_only_counts_if_it_is_presented_late() {
        let seen = ClientCertificates::default();
        let _open = seen.insert(until("app", 8), day(1));
        assert!(seen.due(day(7)).is_empty());
        seen.insert(until("app", 8), day(7));
        assert_eq!(seen.due(day(7)).len(), 1);
        assert!(seen.due(day(9)).is_empty());
    }

    #[test]
    fn at_the_limit_the_certificates_that_expire_first_are_kept() {
        let seen = ClientCertificates::default();
        for number in 0..MAX_CERTIFICATES {
            seen.insert(until(&number.to_string(), 700), day(360));
        }
        seen.insert(until("app", 365), day(360));
        assert_eq!(seen.all().len(), MAX_CERTIFICATES);
        assert_eq!(seen.due(day(360))[0].subject, "app");
    }
}
