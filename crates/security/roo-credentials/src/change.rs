//! What an operator can ask a server to change in the [`Registry`] and the join tokens. Only servers write
//! them, so each change is checked here.

use std::fmt;

use roo_state::tree::Tree;
use serde::{Deserialize, Serialize};

use crate::hash;
use crate::registry::nodes::read_client;
use crate::registry::signature::Signed as _;
use crate::registry::{Ca, Client, Clients, Host, Registry};

/// The admin command that makes a [`Change`], which is its argument `change`, as JSON.
pub const CHANGE_COMMAND: &str = "credentials_change";

/// How many digits of a fingerprint are shown.
const ID_LENGTH: usize = 8;

/// The limits for revoking names that no recorded certificate has.
const MAX_REVOKED_NAMES: usize = 1000;
const MAX_NAME_BYTES: usize = 256;

/// A request. Times are in ms since 1970.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Change {
    /// Records a certificate that a host has signed. `renews` is the fingerprint of its predecessor.
    AddClient {
        id: String,
        client: Client,
        renews: Option<String>,
    },
    /// Adds the next CA, which a host has signed.
    AddCa {
        id: String,
        ca: Ca,
    },
    /// Retires all CAs before this generation.
    RetireCas {
        before: u32,
    },
    /// Revokes a client, a certificate or a host, by a name or an id that `roo cert list` shows.
    Revoke {
        name: String,
    },
    /// Records that `roo cert save` has written this [`Registry::revision`].
    MarkSaved {
        revision: u64,
    },
    /// The server only gets the [`hash`] of the token's secret.
    AddToken {
        secret_hash: String,
        uses: u8,
        expires_at: i64,
    },
    RevokeToken {
        id: u32,
    },
}

/// The response to a [`Change`].
#[derive(Debug, Default, Deserialize, Serialize)]
pub struct Changed {
    /// For a revocation, what to tell the operator.
    pub text: String,
    /// The id of a new token.
    pub token: u32,
}

impl Change {
    /// Whether only a host may ask for it. The commands for these need the CA's key, or check the other servers.
    #[must_use]
    pub const fn needs_host(&self) -> bool {
        !matches!(
            self,
            Self::Revoke { .. } | Self::AddToken { .. } | Self::RevokeToken { .. }
        )
    }
}

/// What was done, for the event that follows the operator's name.
impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::AddClient { id, client, renews } => {
                let kind = if client.is_operator {
                    "operator"
                } else {
                    "client"
                };
                let (id, name) = (short_id(id), client.name().escape_debug());
                write!(f, "issued the certificate {id} for the {kind} {name}")?;
                renews.iter().try_for_each(|old| {
                    write!(f, ", which renews {}", short_id(old).escape_debug())
                })
            }
            Self::AddCa { ca, .. } => write!(f, "added CA {}", ca.generation),
            Self::RetireCas { before } => write!(f, "retired the CAs before CA {before}"),
            Self::Revoke { name } => write!(f, "revoked {}", name.escape_debug()),
            Self::MarkSaved { .. } => write!(f, "saved the CA and the list of credentials"),
            Self::AddToken { uses, .. } => write!(
                f,
                "created a join token for {}",
                roo_units::count(usize::from(*uses), "host")
            ),
            Self::RevokeToken { id } => write!(f, "revoked the join token {id}"),
        }
    }
}

/// The part of a fingerprint or key id that people see.
#[must_use]
pub fn short_id(id: &str) -> &str {
    id.get(..ID_LENGTH).unwrap_or(id)
}

fn revoked_name(subject: String, ca_generation: u32) -> Client {
    Client {
        subject,
        ca_generation,
        is_revoked: true,
        ..Client::default()
    }
}

impl Registry {
    /// Whether a revocation is about a certificate that a host has recorded, or about a short name. Others
    /// would only take up room.
    pub(crate) fn accepts_revocation(&self, id: &str, client: &Client) -> bool {
        let ca = self.ca_without_records().map(|it| it.generation);
        let is_name = client.subject.len() <= MAX_NAME_BYTES + "CN=".len()
            && id.len() == hash("").len()
            && ca.is_some_and(|ca| *client == revoked_name(client.subject.clone(), ca));
        is_name || client.signer(id, self).is_some()
    }

    /// Checks a [`Change::AddClient`].
    ///
    /// # Errors
    /// With the reason for a refusal.
    pub fn check_new_client(
        &self,
        tree: &Tree,
        id: &str,
        client: &Client,
        renews: Option<&str>,
    ) -> Result<(), String> {
        let is_fingerprint = !id.is_empty() && !id.contains('/');
        if !is_fingerprint
            || client
                .signer(id, self)
                .is_none_or(|it| it.revoked_in.is_some())
        {
            return Err("only the ensemble's hosts can issue certificates".into());
        }
        // A certificate from before the registry has no record, and is revoked by its name.
        let by_name = |id| {
            let is_named = |it: &&Client| it.is_revoked && it.subject == client.subject;
            let revoked = self.clients.values().find(is_named);
            revoked.filter(|_| read_client(tree, id).is_none())
        };
        let old = renews.and_then(|it| self.clients.get(it).or_else(|| by_name(it)));
        let refusal = old
            .into_iter()
            .chain([client])
            .find_map(|it| self.refusal_of(it));
        refusal.map_or(Ok(()), |it| {
            Err(format!("cannot record {}: {it}", client.subject))
        })
    }

    /// Makes a [`Change::AddCa`].
    ///
    /// # Errors
    /// With the reason for a refusal.
    pub fn accept_ca(&mut self, id: &str, ca: &Ca) -> Result<(), String> {
        if ca.signer(id, self).is_none_or(|it| it.revoked_in.is_some()) || ca.is_retired {
            return Err("only the ensemble's hosts can add a CA".into());
        }
        if self.cas.contains_key(id) || ca.generation.checked_sub(1) != Some(self.ca_generation()) {
            return Err("another command has just added a CA; see `roo cert list`".into());
        }
        self.cas.insert(id.into(), ca.clone());
        self.next_revision();
        Ok(())
    }

    /// Makes a [`Change::Revoke`], and returns what to tell the operator. `recorded` has the tree's
    /// certificates, and `members` the ids of the servers.
    ///
    /// # Errors
    /// If nothing has this name, or it's a member's.
    pub fn revoke(
        &mut self,
        name: &str,
        recorded: &Clients,
        members: &[i64],
    ) -> Result<String, String> {
        let is_named = |(id, it): &(&String, &Client)| {
            [it.name(), &it.subject, short_id(id)].contains(&name)
                && self.trusts_ca(it.ca_generation)
        };
        let revoked = |(id, it): (&String, &Client)| {
            (
                id.clone(),
                Client {
                    is_revoked: true,
                    ..it.clone()
                },
            )
        };
        let found: Clients = recorded
            .iter()
            .chain(&self.clients)
            .filter(is_named)
            .map(revoked)
            .collect();
        // A thief can give a client a host's name, or the reverse, so the name counts for both.
        match (self.revoke_named_hosts(name, members), found.is_empty()) {
            (None, true) => self.revoke_name(name),
            (Some(hosts), true) => hosts,
            (None, false) => Ok(self.revoke_clients(found)),
            (Some(Ok(hosts) | Err(hosts)), false) => Ok(format!(
                "{}; a host has this name, too: {hosts}",
                self.revoke_clients(found)
            )),
        }
    }

    fn revoke_clients(&mut self, found: Clients) -> String {
        if found
            .keys()
            .all(|id| self.clients.get(id).is_some_and(|it| it.is_revoked))
        {
            return "it was already revoked".into();
        }
        let more = match found.values().any(|it| it.is_operator) {
            true => ", and all join tokens. Check `roo cert list` for entries that you don't know",
            false => "",
        };
        let text = format!(
            "revoked {}{more}",
            roo_units::count(found.len(), "certificate")
        );
        self.clients.extend(found);
        self.next_revision();
        text
    }

    /// `None` if no host has this name.
    fn revoke_named_hosts(
        &mut self,
        name: &str,
        members: &[i64],
    ) -> Option<Result<String, String>> {
        let is_named = |(key, it): &(&String, &Host)| {
            [it.name(), short_id(key), &format!("server.{}", it.id)].contains(&name)
        };
        self.hosts.iter().find(is_named)?;
        let ids = self.trusted_hosts().filter(is_named).map(|(_, it)| it.id);
        let (members, others): (Vec<i64>, Vec<i64>) = ids.partition(|id| members.contains(id));
        self.revoke_hosts(|it| others.contains(&it.id));
        Some(match (&others[..], &members[..]) {
            ([], []) => Ok("this host was already revoked".into()),
            ([], [id, ..]) => Err(format!(
                "{name} is a member; `roo member remove {id}` removes and revokes it"
            )),
            ([_], _) => Ok("revoked this host, and all join tokens".into()),
            _ => Ok(format!(
                "revoked {} hosts, and all join tokens",
                others.len()
            )),
        })
    }

    /// Revokes the certificates with this name that were issued before there was a registry.
    fn revoke_name(&mut self, name: &str) -> Result<String, String> {
        let ca = self
            .ca_without_records()
            .filter(|_| name.len() <= MAX_NAME_BYTES);
        let ca =
            ca.ok_or_else(|| format!("there is no certificate for {name}; see `roo cert list`"))?;
        if self
            .clients
            .values()
            .filter(|it| it.expires_at == 0)
            .count()
            >= MAX_REVOKED_NAMES
        {
            return Err("too many unknown names are revoked; replace the CA instead".into());
        }
        let subject = if name.contains('=') {
            name.to_owned()
        } else {
            format!("CN={name}")
        };
        let client = revoked_name(subject, ca.generation);
        self.clients.insert(hash(name), client);
        self.next_revision();
        Ok("no client has used this name yet, so check its spelling; its older certificates are now refused".into())
    }
}
