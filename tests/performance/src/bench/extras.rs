//! `backup` and `metrics`: what a continuous backup to a directory, and a Prometheus that fetches
//! the metrics, cost a server under load. Apache ZooKeeper has no such backup.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use roo_testkit::servers::{fetch, free_port};

use super::figures::Figures;
use super::goals::{BACKUP_PART, METRICS_PART};
use super::servers::{Kind, Server};
use super::{Run, load, streams};

/// How often servers with and without the extra take turns. Two servers alone can differ by more
/// than what it costs.
const TURNS: u32 = 5;

/// How often the metrics are fetched. Prometheus does it every 15 to 60 seconds.
const SCRAPE_INTERVAL: Duration = Duration::from_secs(1);

pub(super) fn backup(run: &Run<'_>, kind: Kind, figures: &mut Figures) -> Result<()> {
    let saved = std::path::absolute(run.args.out.join("saved"))?;
    let url = format!("backup.url={}", saved.display());
    let (mut with, mut without) = (0.0, 0.0);
    for _ in 0..TURNS {
        without += writes(run, kind, &[])?;
        with += writes(run, kind, &[&url])?;
        std::fs::remove_dir_all(&saved)?;
    }
    figures.add("backup", kind, BACKUP_PART, with / without);
    Ok(())
}

pub(super) fn metrics(run: &Run<'_>, kind: Kind, figures: &mut Figures) -> Result<()> {
    let (mut with, mut without) = (0.0, 0.0);
    for _ in 0..TURNS {
        without += writes(run, kind, &[])?;
        with += scraped_writes(run, kind)?;
    }
    figures.add("metrics", kind, METRICS_PART, with / without);
    Ok(())
}

/// Writes to a server while its metrics are fetched.
fn scraped_writes(run: &Run<'_>, kind: Kind) -> Result<f64> {
    let port = free_port()?;
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
    let provider = "org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider";
    let class = format!("metricsProvider.className={provider}");
    let port_line = format!("metricsProvider.httpPort={port}");
    let (stop, stopped) = channel::<()>();
    thread::scope(|scope| {
        let scraper = scope.spawn(move || -> Result<u32> {
            let mut count = 0;
            while stopped.recv_timeout(SCRAPE_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                // The server may not have started yet.
                count += u32::from(fetch(address, "/metrics").is_ok());
            }
            Ok(count)
        });
        let host_line = "metricsProvider.httpHost=127.0.0.1";
        let writes = writes(run, kind, &[&class, host_line, &port_line]);
        drop(stop);
        let count = scraper.join().ok().context("the scraper failed")??;
        ensure!(count > 0, "the metrics were never fetched");
        writes
    })
}

fn writes(run: &Run<'_>, kind: Kind, settings: &[&str]) -> Result<f64> {
    let server = Server::start(run.args, kind, 1, settings)?;
    streams::warm_up(run, &server)?;
    // The server uploads every five seconds.
    let options = format!("write -c 50 -d 10 -t {}", run.args.seconds().max(12.0));
    load::run(run.args, &server, &options)?.field("/per_second")
}
