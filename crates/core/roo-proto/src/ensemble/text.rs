//! The text format of an ensemble, as sent between servers and stored in `/zookeeper/config` and in
//! dynamic configuration files. Java: `QuorumMaj`, `QuorumHierarchical`, `QuorumPeerConfig`.

use alloc::borrow::ToOwned;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use super::{
    Ensemble, EnsembleError, Fault, MAX_ADDRESSES, MAX_HOST_BYTES, MAX_MEMBERS, Member, MemberRole,
    Outdated, Voting, member,
};
use crate::ids::ServerId;
use crate::properties;

/// Formats a version as in texts and file names: unsigned hexadecimal, without `0x`. Java:
/// `Long.toHexString`.
#[must_use]
pub fn text_version(version: i64) -> String {
    format!("{version:x}")
}

/// Parses an ensemble's version from unsigned hexadecimal without `0x`; `None` if it is invalid.
#[must_use]
pub fn parse_text_version(text: &str) -> Option<i64> {
    if text.is_empty() || !text.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        return None;
    }
    u64::from_str_radix(text, 16).ok().map(|it| it as i64)
}

impl Ensemble {
    /// Parses lines of the form `server.N=...`, `group.G=1:2`, `weight.S=1` and `version=HEX`, in
    /// the syntax of properties files. Without a version line, the version is 0.
    ///
    /// # Errors
    /// If a line is invalid, or the servers don't form a valid ensemble: the first wrong key, and
    /// what was expected.
    pub fn parse(text: &str) -> Result<Self, EnsembleError> {
        let found = properties::parse(text).map_err(|(line, expected)| EnsembleError {
            fault: Fault::Value,
            key: format!("line {line}"),
            value: None,
            expected: expected.to_owned(),
        })?;
        let mut ensemble =
            Self::from_pairs(found.iter().map(|p| (p.key.as_str(), p.value.as_str())))?;
        ensemble.outdated = text.lines().find_map(Outdated::parse).unwrap_or_default();
        Ok(ensemble)
    }

    /// Like [`Ensemble::parse`], but from keys and values.
    pub fn from_pairs<'a>(
        pairs: impl IntoIterator<Item = (&'a str, &'a str)>,
    ) -> Result<Self, EnsembleError> {
        let mut draft = Draft::default();
        for (key, value) in pairs {
            draft.add_line(key.trim(), value.trim())?;
        }
        draft.finish()
    }

    /// Returns exactly the text that Apache's servers write: servers, groups and weights in the
    /// order of Java's `HashMap`, then the version without a line end. Java:
    /// `QuorumVerifier.toString`. After `roo member`, a comment line precedes the version.
    #[must_use]
    pub fn to_text(&self) -> String {
        let mut text = self.lines().join("\n");
        if !text.is_empty() {
            text.push('\n');
        }
        text.push_str(&self.outdated.to_text());
        text.push_str("version=");
        text.push_str(&text_version(self.version));
        text
    }

    /// The content of `/zookeeper/config`. Java's clients, such as Curator, can't read a server
    /// without an election port, so they get port 0.
    #[must_use]
    pub fn client_text(&self) -> String {
        let mut ensemble = self.clone();
        ensemble.outdated = Outdated::default();
        // Compat: C-355 in differences.md: Curator only uses the servers whose client addresses are
        // listed, if any are.
        if self.outdated.is_from_command() && self.has_partial_client_addresses() {
            for member in ensemble.members.values_mut() {
                (member.client, member.secure_client) = (None, None);
            }
        }
        let members = ensemble.members.values_mut();
        for address in members.flat_map(|member| &mut member.addresses) {
            address.election_port.get_or_insert(0);
        }
        ensemble.to_text()
    }

    /// Whether some members have a client address, and others don't.
    #[must_use]
    pub fn has_partial_client_addresses(&self) -> bool {
        let is_listed = |member: &Member| member.client_addresses().next().is_some();
        self.members.values().any(is_listed) && !self.members.values().all(is_listed)
    }

    /// The content of a dynamic configuration file: sorted lines without the version, which is in
    /// the file's name. Java: `QuorumPeerConfig.writeDynamicConfig`.
    #[must_use]
    pub fn dynamic_file_text(&self) -> String {
        let mut lines = self.lines();
        lines.sort();
        lines.join("\n")
    }

    /// The content of the `.dynamic.next` file, which holds a proposed configuration. It includes
    /// the version.
    #[must_use]
    pub fn next_file_text(&self) -> String {
        let mut lines = self.lines();
        lines.push(format!("version={}", text_version(self.version)));
        lines.sort();
        lines.join("\n")
    }

    fn lines(&self) -> Vec<String> {
        let mut lines: Vec<String> = hash_order(self.members.keys().map(|id| id.0))
            .into_iter()
            .filter_map(|id| Some((id, self.members.get(&ServerId(id))?)))
            .map(|(id, member)| format!("server.{id}={member}"))
            .collect();
        let Voting::Hierarchical { groups, .. } = &self.voting else {
            return lines;
        };
        let grouped = hash_order(groups.values().flatten().map(|id| id.0));
        for group in hash_order(groups.keys().copied()) {
            let Some(members) = groups.get(&group) else {
                continue;
            };
            let ids = grouped
                .iter()
                .filter(|id| members.contains(&ServerId(**id)));
            let ids: Vec<String> = ids.map(|id| format!("{id}")).collect();
            lines.push(format!("group.{group}={}", ids.join(":")));
        }
        let weights = self.all_weights();
        for id in hash_order(weights.keys().map(|id| id.0)) {
            let weight = weights.get(&ServerId(id)).copied().unwrap_or(1);
            lines.push(format!("weight.{id}={weight}"));
        }
        lines
    }
}

/// Sorts keys in the iteration order of a Java `HashMap<Long, _>` that they were added to one by
/// one. Java orders keys in the same bucket by insertion; here they are sorted.
fn hash_order(keys: impl Iterator<Item = i64>) -> Vec<i64> {
    let mut keys: Vec<i64> = keys.collect();
    let mut buckets = 16_usize;
    while keys.len() > buckets / 4 * 3 {
        buckets *= 2;
    }
    let mask = u64::try_from(buckets - 1).unwrap_or(u64::MAX);
    keys.sort_by_key(|key| {
        let bits = *key as u64;
        let hash = (bits ^ (bits >> 32)) & 0xFFFF_FFFF;
        ((hash ^ (hash >> 16)) & mask, *key)
    });
    keys
}

/// The lines parsed so far.
// Compat: C-42 in differences.md: - duplicate keys are refused.
#[derive(Default)]
struct Draft {
    version: Option<i64>,
    members: BTreeMap<ServerId, Member>,
    hierarchical: bool,
    groups: BTreeMap<i64, BTreeSet<ServerId>>,
    group_of: BTreeMap<ServerId, i64>,
    weights: BTreeMap<ServerId, u64>,
}

impl Draft {
    fn add_line(&mut self, key: &str, value: &str) -> Result<(), EnsembleError> {
        let fail = |fault, expected: &str| Err(error(fault, key, Some(value), expected));
        if let Some(id) = key.strip_prefix("server.") {
            let id = ServerId(number(key, id, value)?);
            let member = member::parse_keyed(key, value)?;
            if self.members.insert(id, member).is_some() {
                return fail(Fault::Syntax, "one line for each server");
            }
        } else if let Some(group) = key.strip_prefix("group.") {
            self.hierarchical = true;
            let group = number(key, group, value)?;
            self.add_group(key, group, value)?;
        } else if let Some(id) = key.strip_prefix("weight.") {
            self.hierarchical = true;
            let id = ServerId(number(key, id, value)?);
            let weight = value.parse::<u64>().ok();
            let Some(weight) = weight.filter(|weight| i64::try_from(*weight).is_ok()) else {
                return fail(Fault::Value, "a whole number, at least 0");
            };
            if self.weights.insert(id, weight).is_some() {
                return fail(Fault::Syntax, "one weight for each server");
            }
        } else if key == "version" {
            let Some(version) = parse_text_version(value) else {
                return fail(Fault::Value, "a hexadecimal number without 0x");
            };
            if self.version.replace(version).is_some() {
                return fail(Fault::Syntax, "one version");
            }
        } else {
            return fail(
                Fault::Syntax,
                "server.N, group.G, weight.N or version as the key",
            );
        }
        Ok(())
    }

    fn add_group(&mut self, key: &str, group: i64, value: &str) -> Result<(), EnsembleError> {
        let fail = |fault, expected: &str| Err(error(fault, key, Some(value), expected));
        let mut ids = BTreeSet::new();
        for id in value.split(':') {
            let Ok(id) = id.trim().parse().map(ServerId) else {
                return fail(Fault::Value, "server numbers separated by colons");
            };
            if let Some(other) = self.group_of.insert(id, group) {
                let expected = format!(
                    "each server in one group: {} is in group.{other} already",
                    id.0
                );
                return fail(Fault::Syntax, &expected);
            }
            ids.insert(id);
        }
        if self.groups.insert(group, ids).is_some() {
            return fail(Fault::Syntax, "each group once");
        }
        Ok(())
    }

    fn finish(self) -> Result<Ensemble, EnsembleError> {
        let mut ensemble = Ensemble {
            version: self.version.unwrap_or(0),
            members: self.members,
            voting: Voting::Majority,
            ..Ensemble::default()
        };
        check_size(&ensemble.members)?;
        if ensemble.voters().next().is_none() {
            let fault = if ensemble.members.is_empty() {
                Fault::Syntax
            } else {
                Fault::Value
            };
            return Err(error(fault, "server.N", None, "at least one participant"));
        }
        if self.hierarchical {
            ensemble.voting = Voting::Hierarchical {
                groups: self.groups,
                weights: self.weights,
            };
            let weights = ensemble.all_weights();
            check_groups(&ensemble, &self.group_of, &weights)?;
            if let Voting::Hierarchical {
                weights: stored, ..
            } = &mut ensemble.voting
            {
                *stored = weights;
            }
        }
        Ok(ensemble)
    }
}

/// Enforces the limits on members, addresses and host names. They exist because each server stores
/// and sends the whole configuration.
pub(super) fn check_size(members: &BTreeMap<ServerId, Member>) -> Result<(), EnsembleError> {
    if members.len() > MAX_MEMBERS {
        let expected = format!("at most {MAX_MEMBERS} servers, not {}", members.len());
        return Err(error(Fault::Value, "server.N", None, &expected));
    }
    for (id, member) in members {
        let key = format!("server.{}", id.0);
        if member.addresses.len() > MAX_ADDRESSES {
            let expected = format!("at most {MAX_ADDRESSES} addresses");
            return Err(error(Fault::Value, &key, None, &expected));
        }
        let client = member.client_addresses().map(|client| &client.host);
        let mut hosts = member.addresses.iter().map(|it| &it.host).chain(client);
        if hosts.any(|host| host.len() > MAX_HOST_BYTES) {
            let expected = format!("host names with at most {MAX_HOST_BYTES} characters");
            return Err(error(Fault::Value, &key, None, &expected));
        }
    }
    Ok(())
}

/// Checks that every voter is in a group, that no other server is, and that not all weights are 0.
// Compat: C-43 in differences.md: Apache ZooKeeper doesn't reject non-voters in groups, or weights
// that are all 0.
fn check_groups(
    ensemble: &Ensemble,
    group_of: &BTreeMap<ServerId, i64>,
    weights: &BTreeMap<ServerId, u64>,
) -> Result<(), EnsembleError> {
    for id in ensemble.voters() {
        if !group_of.contains_key(&id) {
            let key = format!("server.{}", id.0);
            return Err(error(Fault::Syntax, &key, None, "a group.G that names it"));
        }
    }
    for (id, group) in group_of {
        let role = ensemble.members.get(id).map(|member| member.role);
        if role != Some(MemberRole::Voter) {
            let key = format!("group.{group}");
            let expected = format!("only participants, but server.{} isn't a participant", id.0);
            return Err(error(Fault::Value, &key, None, &expected));
        }
    }
    let mut total = 0_u64;
    for id in group_of.keys() {
        let weight = weights.get(id).copied().unwrap_or(1);
        total = total.saturating_add(weight);
    }
    if total == 0 {
        return Err(error(
            Fault::Value,
            "weight.N",
            None,
            "a participant with a weight greater than 0",
        ));
    }
    if i64::try_from(total).is_err() {
        let expected = "weights that add up to less than 2^63";
        return Err(error(Fault::Value, "weight.N", None, expected));
    }
    Ok(())
}

fn number(key: &str, text: &str, value: &str) -> Result<i64, EnsembleError> {
    let expected = "a whole number after the dot of the key";
    text.parse()
        .map_err(|_| error(Fault::Value, key, Some(value), expected))
}

fn error(fault: Fault, key: &str, value: Option<&str>, expected: &str) -> EnsembleError {
    EnsembleError {
        fault,
        key: key.to_owned(),
        value: value.map(ToOwned::to_owned),
        expected: expected.to_owned(),
    }
}
