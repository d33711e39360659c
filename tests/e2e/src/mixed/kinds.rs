//! Which server of an ensemble is Apache's and which is ours, as on the command line.

use std::fmt;
use std::str::FromStr;

use anyhow::{Result, bail};
use roo_testkit::cluster::Role;
use roo_testkit::servers::Kind;

/// A server's kind and role.
pub(super) type ServerSpec = (Kind, Role);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Vendor {
    Apache,
    Roo,
}

/// The servers of a mixed ensemble; see [`super::MixedArgs`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Kinds(Vec<(Vendor, Role)>);

impl Kinds {
    /// The servers, with this kind for Apache's.
    pub(crate) fn servers(&self, java: Kind) -> Vec<(Kind, Role)> {
        let kind = |vendor: &Vendor| match vendor {
            Vendor::Apache => java,
            Vendor::Roo => Kind::Roo,
        };
        let specs = self.0.iter();
        specs.map(|(vendor, role)| (kind(vendor), *role)).collect()
    }

    /// Five voters. If there are only three, the first and the last kind occur once more.
    pub(crate) fn five_voters(&self, java: Kind) -> Vec<(Kind, Role)> {
        let mut servers = self.servers(java);
        servers.retain(|(_, role)| *role == Role::Participant);
        let ends = [servers.first().copied(), servers.last().copied()];
        servers.extend(ends.into_iter().flatten());
        servers.truncate(5);
        servers
    }

    /// The servers, and if there are no observers, one of the first and one of the last kind.
    pub(crate) fn with_observers(&self, java: Kind) -> Vec<(Kind, Role)> {
        let mut servers = self.servers(java);
        if servers.iter().all(|(_, role)| *role == Role::Participant) {
            let ends = [servers.first().copied(), servers.last().copied()];
            let ends = ends.into_iter().flatten();
            servers.extend(ends.map(|(kind, _)| (kind, Role::Observer)));
        }
        servers
    }

    /// The same roles, with this kind for all servers.
    pub(crate) fn all(&self, kind: Kind) -> Vec<(Kind, Role)> {
        self.0.iter().map(|(_, role)| (kind, *role)).collect()
    }
}

impl FromStr for Kinds {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> Result<Self> {
        let mut servers: Vec<(Vendor, Role)> = Vec::new();
        for letter in text.chars() {
            match (letter, servers.last_mut()) {
                ('j', _) => servers.push((Vendor::Apache, Role::Participant)),
                ('r', _) => servers.push((Vendor::Roo, Role::Participant)),
                ('o', Some((_, role @ Role::Participant))) => *role = Role::Observer,
                _ => bail!("expected letters such as jjr or jjjro"),
            }
        }
        let voters = servers
            .iter()
            .filter(|(_, role)| *role == Role::Participant);
        // With an even number, the test couldn't choose the leader.
        if !matches!(voters.count(), 3 | 5 | 7) {
            bail!("expected 3, 5 or 7 servers that aren't observers");
        }
        Ok(Self(servers))
    }
}

impl fmt::Display for Kinds {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (vendor, role) in &self.0 {
            out.write_str(match vendor {
                Vendor::Apache => "j",
                Vendor::Roo => "r",
            })?;
            if *role == Role::Observer {
                out.write_str("o")?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_o_makes_the_server_before_it_an_observer() {
        let kinds: Kinds = "jjrro".parse().unwrap();
        assert_eq!(kinds.to_string(), "jjrro");
        let servers = kinds.servers(Kind::Apache);
        assert_eq!(servers.len(), 4);
        assert_eq!(servers[0], (Kind::Apache, Role::Participant));
        assert_eq!(servers[3], (Kind::Roo, Role::Observer));
    }

    #[test]
    fn the_first_and_the_last_kind_occur_once_more() {
        let kinds: Kinds = "jrr".parse().unwrap();
        let added = |servers: Vec<(Kind, Role)>| {
            assert_eq!(servers.len(), 5);
            [servers[3], servers[4]]
        };
        let as_part = |role| [(Kind::Apache, role), (Kind::Roo, role)];
        let voters = kinds.five_voters(Kind::Apache);
        assert_eq!(added(voters), as_part(Role::Participant));
        let observers = kinds.with_observers(Kind::Apache);
        assert_eq!(added(observers), as_part(Role::Observer));
    }

    #[test]
    fn other_letters_and_even_numbers_of_voters_are_rejected() {
        for text in ["", "ojj", "jjx", "jj", "jjjj", "jjroo"] {
            text.parse::<Kinds>().unwrap_err();
        }
    }
}
