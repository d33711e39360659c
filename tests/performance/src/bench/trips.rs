//! `trips`: how many one-way trips between servers a lone request takes. The links are so slow that
//! little else counts, so it's the median latency divided by that of a link.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use roo_testkit::servers::pause;
use roo_testkit::session::Session;

use super::Run;
use super::figures::{Figures, Spread};
use super::goals::{FOLLOWER_TRIPS, LEADER_TRIPS, SESSION_TRIPS};
use super::hardware::Hardware;
use super::servers::{Kind, Server};

const LINK: Duration = Duration::from_millis(20);
const REQUESTS: usize = 31;

pub(super) fn measure(run: &Run<'_>, kind: Kind, figures: &mut Figures) -> Result<()> {
    let hardware = Hardware {
        link_ms: LINK,
        ..Hardware::default()
    };
    let server = Server::start_on(hardware, run.args, kind, 3, &[])?;
    let warm_up = format!("write -c 50 -d 10 -t {}", run.args.warm_up);
    super::load::run(run.args, &server, &warm_up)?;
    let cluster = &server.cluster;
    let leader = cluster[cluster.await_leader()?].address();
    let follower = cluster[cluster.await_mode("follower")?].address();
    for (figure, address) in [(LEADER_TRIPS, leader), (FOLLOWER_TRIPS, follower)] {
        let mut session = Session::open(address)?;
        session.ensure_node("/trips")?;
        figures.add(
            "trips",
            kind,
            figure,
            trips(|| session.set("/trips", b"x"))?,
        );
    }
    figures.add(
        "trips",
        kind,
        SESSION_TRIPS,
        trips(|| Session::open(follower))?,
    );
    Ok(())
}

fn trips<T>(mut request: impl FnMut() -> Result<T>) -> Result<f64> {
    let mut trips = Vec::new();
    for _ in 0..REQUESTS {
        // No message about the previous request is still on its way.
        pause(3 * LINK);
        let sent = Instant::now();
        request()?;
        trips.push(sent.elapsed().div_duration_f64(LINK));
    }
    Ok(Spread::of(&trips).context("no requests")?.median)
}
