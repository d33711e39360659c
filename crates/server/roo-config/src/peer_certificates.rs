//! Loads, checks and reloads the TLS certificates with which the servers of an ensemble
//! authenticate each other.

use std::fmt;
use std::path::Path;
use std::sync::Arc;

use parking_lot::{Mutex, RwLock};
use roo_credentials::peer_tls::{CheckedNames, Credentials, Encryption, describe_name_mismatch};
use roo_proto::ensemble::Member;
use roo_proto::ids::ServerId;
use roo_tls::{ClientAuth, ClientTls, LoadedItem, ServerTls, Tls, TlsError, Warning, server_names};

use crate::peer_tls::PeerTlsConfig;

/// This server's certificates for incoming and outgoing peer connections.
pub struct PeerCertificates {
    pub encryption: Encryption,
    /// The certificates in use, which may be older than the files. [`Self::reload`] replaces them.
    pub in_use: Arc<RwLock<Credentials>>,
    /// What `in_use` was made from.
    items: Mutex<Arc<[LoadedItem]>>,
    server: ServerTls,
    client: ClientTls,
    local_member: LocalMember,
}

/// This server's entry in the ensemble. Its certificate must name the entry's host.
struct LocalMember {
    id: ServerId,
    /// `None` if host names aren't verified, or the `server.N` line is missing or has a wildcard
    /// address.
    member: Option<Member>,
    checked: CheckedNames,
}

impl fmt::Debug for PeerCertificates {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PeerCertificates")
            .field("encryption", &self.encryption)
            .finish_non_exhaustive()
    }
}

impl PeerCertificates {
    /// Reads all files; `None` if the servers don't use TLS. Adds a warning for each setting without
    /// effect.
    ///
    /// # Errors
    /// When a file or setting can't be used, or other servers would refuse the certificate.
    pub fn load(
        config: &PeerTlsConfig,
        id: ServerId,
        member: Option<&Member>,
        warnings: &mut Vec<Warning>,
    ) -> Result<Option<Arc<Self>>, TlsError> {
        let Some(encryption) = config.encryption() else {
            return Ok(None);
        };
        let settings = config.tls_settings();
        let checked = config.checked_names();
        let trusts_any_caller = checked == CheckedNames::Dialled
            && settings.client_auth != ClientAuth::None
            && settings.server_trust_store.is_none();
        if settings.trust_store.is_none() && (checked == CheckedNames::None || trusts_any_caller) {
            return Err(TlsError {
                key: "trustStore.location",
                problem: "name the CA of the servers' certificates: with \
                          ssl.quorum.hostnameVerification=false or \
                          ssl.quorum.clientHostnameVerification=false, every certificate of the \
                          system's CAs would be accepted"
                    .into(),
            });
        }
        let (server, new_warnings) = ServerTls::load(settings.clone())?;
        warnings.extend(new_warnings);
        let (client, new_warnings) = ClientTls::load(settings)?;
        // The server side and the client side may read the same files, so skip duplicate warnings.
        for warning in new_warnings {
            if !warnings.contains(&warning) {
                warnings.push(warning);
            }
        }
        // Containers may list themselves as 0.0.0.0, which no certificate names.
        let is_usable =
            |member: &&Member| checked != CheckedNames::None && !member.has_wildcard_address();
        let own = LocalMember {
            id,
            member: member.filter(is_usable).cloned(),
            checked,
        };
        let credentials = own.credentials(&server, &client)?;
        Ok(Some(Arc::new(Self {
            encryption,
            in_use: Arc::new(RwLock::new(credentials)),
            items: Mutex::new(items_of(&server, &client)),
            server,
            client,
            local_member: own,
        })))
    }

    /// Reads the files again, and returns whether they have changed. New connections use the new
    /// certificates; if these can't be used, the old ones stay.
    ///
    /// # Errors
    /// When the new files can't be used.
    pub fn reload(&self) -> Result<bool, TlsError> {
        // Ignore whether each side reports a change: one may have loaded its new files in an
        // earlier call that then failed for the other. Compare with the credentials in use instead.
        self.server.reload()?;
        self.client.reload()?;
        let credentials = self.local_member.credentials(&self.server, &self.client)?;
        let mut in_use = self.in_use.write();
        if Arc::ptr_eq(&in_use.server, &credentials.server)
            && Arc::ptr_eq(&in_use.client, &credentials.client)
        {
            return Ok(false);
        }
        *in_use = credentials;
        *self.items.lock() = items_of(&self.server, &self.client);
        Ok(true)
    }

    /// The key store for incoming connections, if its latest certificate doesn't name this server.
    #[must_use]
    pub fn rejected_key_store(&self) -> Option<&Path> {
        let store = self.server.settings().key_store.as_ref()?;
        self.local_member
            .check(&self.server)
            .is_err()
            .then_some(&store.path)
    }

    /// The certificates and revocation lists in use.
    #[must_use]
    pub fn items(&self) -> Arc<[LoadedItem]> {
        Arc::clone(&self.items.lock())
    }
}

fn items_of(server: &ServerTls, client: &ClientTls) -> Arc<[LoadedItem]> {
    [server.items(), client.items()].concat().into()
}

impl LocalMember {
    /// Returns the most recently loaded certificates, after checking that they name this server's
    /// host. Other servers would reject them otherwise.
    fn credentials(&self, server: &ServerTls, client: &ClientTls) -> Result<Credentials, TlsError> {
        self.check(server)?;
        if self.checked == CheckedNames::All {
            self.check(client)?;
        }
        Ok(Credentials {
            server: server.config(),
            client: client.config(),
        })
    }

    fn check<C>(&self, side: &Tls<C>) -> Result<(), TlsError> {
        let (Some(member), Some(certificate), Some(key)) = (
            &self.member,
            side.certificate(),
            side.items().first().map(|it| it.key),
        ) else {
            return Ok(());
        };
        let names = server_names(&certificate)?;
        if member.addresses.iter().any(|at| names.matches(&at.host)) {
            return Ok(());
        }
        let problem = describe_name_mismatch(self.id, Some(member), Some(&names));
        let problem = format!(
            "other servers would refuse this one: {problem}. Only if your CA can't name hosts, \
             set ssl.quorum.hostnameVerification=false on every server"
        );
        Err(TlsError { key, problem })
    }
}
