//! Recognises a zoo.cfg whose server list `roo member` has made out of date.
//!
//! A server list that differs from the ensemble in use is normally a request to change that
//! ensemble. `roo member` adds or removes servers without editing zoo.cfg, so the unedited files
//! would undo the command. To prevent that, the new ensemble carries *fingerprints* (hashes) of the
//! lists that it replaces. ADR 0057 has the reasons.

use alloc::borrow::Cow;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use super::{Ensemble, Member, MemberRole, Voting};
use crate::ids::ServerId;
use crate::knob::Knob;

/// The most fingerprints that are kept; the oldest is dropped first. A change adds about three.
const MAX_FINGERPRINTS: Knob = Knob::new("outdated lists", 1024, 16);
/// Begins the line with the fingerprints. In a properties file, such a line is a comment, so Apache
/// ZooKeeper ignores it.
const PREFIX: &str = "!outdated=";
/// Takes the place of the newest fingerprint if a client's `reconfig` came after the last command.
const CLIENT_RECONFIG: u64 = 0;

/// Fingerprints of *lists* (ids, roles, groups and weights) and of *lines* (one server's addresses).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Outdated(Vec<u64>);

impl Outdated {
    /// The fingerprints, oldest first.
    #[must_use]
    pub fn fingerprints(&self) -> &[u64] {
        &self.0
    }

    /// Marks all lists with the same quorums as `list`.
    pub fn insert_list(&mut self, list: &Ensemble) {
        self.insert(list_fingerprint(list));
    }

    /// Whether a list with the same quorums as `list` is marked.
    #[must_use]
    pub fn contains_list(&self, list: &Ensemble) -> bool {
        !self.0.is_empty() && self.0.contains(&list_fingerprint(list))
    }

    /// Marks a server's line, unless it has a wildcard address, which fits any host.
    pub fn insert_line(&mut self, id: ServerId, line: &Member) {
        if !line.has_wildcard_address() {
            self.insert(line_fingerprint(id, line));
        }
    }

    /// Unmarks the list and the lines of `current`.
    pub fn remove(&mut self, current: &Ensemble) {
        let lines = current
            .members
            .iter()
            .map(|(id, line)| line_fingerprint(*id, line));
        for fingerprint in lines.chain([list_fingerprint(current)]) {
            self.0.retain(|it| *it != fingerprint);
        }
    }

    /// The fingerprints for the ensemble that a client's `reconfig` makes of this one.
    #[must_use]
    pub(super) fn after_reconfig(&self) -> Self {
        let mut next = self.clone();
        if self.is_from_command() {
            next.insert(CLIENT_RECONFIG);
        }
        next
    }

    /// Whether the ensemble comes from one of our commands, rather than from zoo.cfg or `reconfig`.
    pub(super) fn is_from_command(&self) -> bool {
        self.0.last().is_some_and(|it| *it != CLIENT_RECONFIG)
    }

    fn insert(&mut self, fingerprint: u64) {
        self.0.retain(|it| *it != fingerprint);
        if self.0.len() == MAX_FINGERPRINTS.get() {
            self.0.remove(0);
        }
        self.0.push(fingerprint);
    }

    /// One line of text, with its line end; empty if nothing is marked.
    #[must_use]
    pub fn to_text(&self) -> String {
        if self.0.is_empty() {
            return String::new();
        }
        let words: Vec<String> = self.0.iter().map(|it| format!("{it:x}")).collect();
        format!("{PREFIX}{}\n", words.join(" "))
    }

    /// Parses a line from [`Self::to_text`]; `None` for any other line.
    #[must_use]
    pub fn parse(line: &str) -> Option<Self> {
        let words = line.strip_prefix(PREFIX)?.split_whitespace();
        words.map(|it| u64::from_str_radix(it, 16).ok()).collect()
    }
}

impl FromIterator<u64> for Outdated {
    fn from_iter<I: IntoIterator<Item = u64>>(fingerprints: I) -> Self {
        Self(
            fingerprints
                .into_iter()
                .take(MAX_FINGERPRINTS.get())
                .collect(),
        )
    }
}

impl Ensemble {
    /// Whether a command has replaced the server list `configured`, or one of its lines.
    #[must_use]
    pub fn supersedes(&self, configured: &Self) -> bool {
        let mut lines = configured.members.iter();
        self.supersedes_list(configured) || lines.any(|(id, line)| self.supersedes_line(*id, line))
    }

    fn supersedes_list(&self, configured: &Self) -> bool {
        self.outdated.contains_list(configured) && !self.has_same_quorums(configured)
    }

    /// Whether server `id` is a member, and a command has replaced its line `configured`.
    #[must_use]
    pub fn supersedes_line(&self, id: ServerId, configured: &Member) -> bool {
        let marked = &self.outdated.0;
        !marked.is_empty()
            && marked.contains(&line_fingerprint(id, configured))
            && self
                .members
                .get(&id)
                .is_some_and(|it| !it.has_same_addresses(configured))
    }

    /// The server list `configured`, with everything that a command has replaced taken from this
    /// ensemble. Other addresses stay, because each server may reach the others in its own way.
    #[must_use]
    pub fn corrected<'a>(&self, configured: &'a Self) -> Cow<'a, Self> {
        if !self.supersedes(configured) {
            return Cow::Borrowed(configured);
        }
        let mut list = configured.clone();
        if self.supersedes_list(configured) {
            list.members.clone_from(&self.members);
            list.voting.clone_from(&self.voting);
        }
        for (id, member) in &mut list.members {
            let own = configured
                .members
                .get(id)
                .filter(|it| !self.supersedes_line(*id, it));
            if let Some(line) = own.or_else(|| self.members.get(id)) {
                *member = line.with_role(member.role);
            }
        }
        Cow::Owned(list)
    }
}

fn list_fingerprint(list: &Ensemble) -> u64 {
    let weights = list.all_weights();
    let mut text = String::new();
    for (id, member) in &list.members {
        text.push_str(&format!(" {}", id.0));
        if let (MemberRole::Voter, Some(weight)) = (member.role, weights.get(id)) {
            text.push_str(&format!("*{weight}"));
        }
        if let Voting::Hierarchical { groups, .. } = &list.voting
            && let Some((group, _)) = groups.iter().find(|(_, ids)| ids.contains(id))
        {
            text.push_str(&format!("@{group}"));
        }
    }
    super::fingerprint(&text)
}

fn line_fingerprint(id: ServerId, line: &Member) -> u64 {
    let text = format!("{}={}", id.0, line.with_role(MemberRole::Voter));
    super::fingerprint(&text.to_ascii_lowercase())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_a_command_has_replaced_is_corrected() {
        let parse = |text: &str| Ensemble::parse(&text.replace(' ', "\n")).unwrap();
        let old = parse("server.1=proxy:1 server.2=old:1 server.3=c:1");
        let mut active = parse("server.1=a:1 server.2=new:1 server.4=d:1");
        assert!(!active.supersedes(&old));
        active.outdated.insert_list(&old);
        active
            .outdated
            .insert_line(ServerId(2), &old.members[&ServerId(2)]);
        let expected = parse("server.1=proxy:1 server.2=new:1 server.4=d:1");
        assert_eq!(*active.corrected(&old), expected);
        let edited = parse("server.2=old:1 server.5=e:1");
        assert_eq!(
            *active.corrected(&edited),
            parse("server.2=new:1 server.5=e:1")
        );

        assert_eq!(Ensemble::parse(&active.to_text()).unwrap(), active);
        assert!(!active.client_text().contains(PREFIX));
    }
}
