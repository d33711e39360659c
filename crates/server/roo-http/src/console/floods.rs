//! Records an event when a host begins to flood this server (to cause a large share of a high
//! load), and when it stops. All of a host's sessions count together.

use std::collections::HashMap;
use std::hash::Hash;
use std::net::IpAddr;

use roo_proto::ids::Time;
use roo_proto::path;
use roo_server::admin::connections::{ConnectionInfo, client_name};
use roo_server::shared::Shared;
use roo_server::shared::sampler::{Load, Sampler, Source};
use roo_status::events::{Event, Kind, Level};
use roo_telemetry::event_log::event;
use roo_units::{duration, message};
use serde::Serialize;

/// The time over which rates are compared, in ms.
const WINDOW_MS: u64 = 4_000;

/// A flood only ends when its load falls below this fraction of the thresholds, so that a load near
/// a threshold doesn't cause many events.
const HYSTERESIS: f64 = 0.25;

#[derive(Debug, Default)]
pub(super) struct FloodDetector {
    /// The start of the current window, and its samples.
    window: Option<(Time, Sampler<Source>)>,
    floods: HashMap<IpAddr, Flood>,
}

#[derive(Debug)]
struct Flood {
    began: Time,
    total: Load,
    first_event: Event,
}

impl FloodDetector {
    /// Adds the samples of the time between `from` and `now`.
    pub(super) fn observe(
        &mut self,
        shared: &Shared,
        samples: &[(Source, Load)],
        from: Time,
        now: Time,
    ) {
        let (_, window) = self
            .window
            .get_or_insert_with(|| (from, Sampler::new(128, from.0)));
        samples
            .iter()
            .for_each(|(source, load)| window.offer(*load, |_| source.clone()));
        if let Some((began, window)) = self
            .window
            .take_if(|(began, _)| now.millis_since(*began) >= WINDOW_MS)
        {
            self.end_window(shared, &Vec::from_iter(window.finish()), began, now);
        }
    }

    fn end_window(&mut self, shared: &Shared, samples: &[(Source, Load)], began: Time, now: Time) {
        let per_second = 1000.0 / now.millis_since(began) as f64;
        let mut total = Load::default();
        samples
            .iter()
            .for_each(|(_, load)| total += load.times(per_second));
        if self.floods.is_empty() && detect_flood(&total, &total).is_none() {
            return;
        }
        let connections: HashMap<_, _> = ConnectionInfo::all(shared)
            .map(|it| (it.session, it))
            .collect();
        let host_of = |(session, _): &Source| Some(connections.get(session)?.address.ip());
        let hosts = sums(
            samples
                .iter()
                .filter_map(|(source, load)| Some((host_of(source)?, *load))),
        );
        let has_ended = |host: &IpAddr, _: &mut Flood| {
            hosts.get(host).is_none_or(|load| {
                detect_flood(&load.times(per_second / HYSTERESIS), &total).is_none()
            })
        };
        for (host, flood) in self.floods.extract_if(has_ended) {
            let message = message!(
                "flood_ended",
                "the heavy load from {host} ended after about {time} and {requests} requests",
                host,
                time = duration(began.millis_since(flood.began)),
                requests = format!("{:.0}", flood.total.reads + flood.total.writes)
            );
            shared.events.record(Event {
                at: shared.clock.wall_at(began).0,
                message,
                ..flood.first_event
            });
        }
        for (host, load) in hosts {
            let own = samples
                .iter()
                .filter(|(source, _)| host_of(source) == Some(host));
            let rate = load.times(per_second);
            if let Some(flood) = self.floods.get_mut(&host) {
                flood.total += load;
            } else if detect_flood(&rate, &total).is_some()
                && let Some((session, _)) =
                    sums(own.clone().map(|((session, _), load)| (*session, *load)))
                        .into_iter()
                        .max_by(|a, b| a.1.weight().total_cmp(&b.1.weight()))
                && let Some(connection) = connections.get(&session)
            {
                let first_event = Event {
                    at: shared.clock.wall_at(began).0,
                    paths: vec![busiest_subtree(own, &load)],
                    ..describe(shared, connection, &rate)
                };
                shared.events.record(first_event.clone());
                self.floods.insert(
                    host,
                    Flood {
                        began,
                        total: load,
                        first_event,
                    },
                );
            }
        }
    }
}

/// Describes a host's load per second. `busiest` is one of its connections.
fn describe(shared: &Shared, busiest: &ConnectionInfo, rate: &Load) -> Event {
    let (host, session) = (busiest.address.ip(), busiest.session);
    let client = client_name(
        busiest.address,
        &busiest.details(shared).map(|it| it.ids).unwrap_or_default(),
    );
    let message = message!(
        "flood",
        "heavy load from {host}: {reads} reads, {writes} writes and {megabytes} MB a second, led \
         by session {session} of {client}",
        host,
        reads = format!("{:.0}", rate.reads),
        writes = format!("{:.0}", rate.writes),
        megabytes = format!("{:.1}", rate.bytes / 1e6),
        session,
        client
    );
    Event {
        session: Some(session.to_string()),
        ..event(Kind::Flood, Level::Info, message)
    }
}

fn sums<K: Eq + Hash>(loads: impl Iterator<Item = (K, Load)>) -> HashMap<K, Load> {
    let mut sums: HashMap<K, Load> = HashMap::new();
    loads.for_each(|(key, load)| *sums.entry(key).or_default() += load);
    sums
}

/// The deepest node whose subtree gets more than half of the `total`.
fn busiest_subtree<'s>(samples: impl Iterator<Item = &'s (Source, Load)>, total: &Load) -> String {
    let subtrees = samples.flat_map(|((_, path), load)| {
        let ancestors =
            std::iter::successors(Some(path.as_str()), |it| Some(path::split_at_name(it)?.0));
        ancestors
            .filter(|it| path::is_valid(it))
            .map(|it| (it, *load))
    });
    let busy = sums(subtrees)
        .into_iter()
        .filter(|(_, load)| load.weight() > total.weight() / 2.0);
    busy.map(|(path, _)| path)
        .max_by_key(|it| it.len())
        .unwrap_or("/")
        .to_owned()
}

/// A client counts as flooding the ensemble if it causes at least this share of all requests or
/// bytes, and also reaches the corresponding minimum rate.
const FLOOD_SHARE: f64 = 0.25;

const FLOOD_MIN_REQUESTS_PER_S: f64 = 500.0;

const FLOOD_MIN_BYTES_PER_S: f64 = 10e6;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Measure {
    Requests,
    Bytes,
}

/// If a client's load counts as a flood, returns the measure that is too high and the client's
/// share of the total.
pub(super) fn detect_flood(client: &Load, total: &Load) -> Option<(Measure, f64)> {
    let requests = |load: &Load| load.reads + load.writes;
    let measures = [
        (
            Measure::Requests,
            requests(client),
            requests(total),
            FLOOD_MIN_REQUESTS_PER_S,
        ),
        (
            Measure::Bytes,
            client.bytes,
            total.bytes,
            FLOOD_MIN_BYTES_PER_S,
        ),
    ];
    measures.into_iter().find_map(|(measure, own, all, min)| {
        (own >= min && own >= all * FLOOD_SHARE).then_some((measure, own / all))
    })
}
