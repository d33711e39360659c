//! Starts whose configuration names none of the addresses that the data directory remembers.

use std::path::Path;
use std::sync::Arc;

use roo_proto::ensemble::Ensemble;
use roo_proto::ids::Time;
use roo_store::metadata::meta_file;

use super::World;
use crate::process::config;
use crate::storage::{ROOT, Storage};

/// The domain of the hosts on which clones run.
const CLONE_DOMAIN: &str = ".clone";

impl World {
    /// Starts a copy of a running server's disk with other addresses, as for a test ensemble. Checks that
    /// it knows no address of the original ensemble, and discards it.
    pub(crate) fn start_clone(&mut self, server: usize) {
        let process = &self.servers[server];
        let mut configured = Ensemble {
            version: 0,
            ..Ensemble::clone(&process.storage.host.configured)
        };
        for address in configured
            .members
            .values_mut()
            .flat_map(|it| &mut it.addresses)
        {
            address.host.push_str(CLONE_DOMAIN);
        }
        let disk = process.storage.host.disk.after_kill();
        // A copy at block level looks like the original.
        if self.rng.chance(500) {
            disk.move_to("clone");
        }
        let mut clone = Storage::new(disk, &self.options, Arc::new(configured));
        clone.host.now = process.storage.host.now;
        let started = clone.start(process.id, &self.options, &mut self.rng).ok();
        let Some(zab) =
            started.and_then(|mut it| it.node.zab(config(process.id, &self.options), Time(0)))
        else {
            return self.counts.reach("clone refused");
        };
        self.counts.reach("clone started");
        let members = [zab.ensemble(), zab.last_seen_ensemble()]
            .into_iter()
            .flat_map(|it| &it.members);
        let peers = members.filter(|(id, _)| **id != process.id);
        let mut hosts = peers.flat_map(|(_, it)| &it.addresses).map(|it| &it.host);
        if let Some(host) =
            hosts.find(|it| !it.ends_with(CLONE_DOMAIN) && !it.ends_with(".invalid"))
        {
            self.break_rule(
                "clone",
                format!("a clone of server {} would contact {host}", server + 1),
            );
        }
    }

    /// Ends the run if the operator has replaced every address that a server knows. Its start then
    /// treats the directory as a possible clone: it refuses, or changes its ensemble without a new version.
    pub(super) fn end_if_all_addresses_changed(&mut self, server: usize) {
        let host = &self.servers[server].storage.host;
        let stored = meta_file::read_ensembles(&host.disk, Path::new(ROOT));
        if stored.is_foreign_to(&host.configured.endpoints()) {
            self.counts.reach("all addresses changed");
            self.is_beyond_model = true;
        }
    }
}
