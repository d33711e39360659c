//! Settings of an ensemble that is its own certificate authority, as `roo init` creates it.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use roo_credentials::join::SharedSettings;
use roo_credentials::trust_store::TrustStore;
use roo_tls::ServerTls;

use super::read::{file, within};
use super::table::settings;

settings! {
    /// The settings for joins and for the renewal of certificates.
    #[derive(Clone, Debug)]
    pub struct PkiSettings {
        /// The certificates of the join port; `None` without that port.
        certificates: Option<Arc<ServerTls>> = None,
        /// What joining hosts get; empty without `pki.dir`.
        shared_settings: SharedSettings = SharedSettings::default(),
        /// Whom the ensemble trusts; `None` without `pki.dir`.
        trust: Option<Arc<TrustStore>> = None,
    }
    keys {
        /// The directory that `roo init` or `roo join` has created. The server renews the certificates
        /// in it, and only accepts the servers and the certificates that are recorded there.
        "pki.dir" => dir: Option<PathBuf> = None, file, "none";
        /// How long these certificates are valid, in ms. They are renewed after half of that time.
        "pki.lifetimeMs" => lifetime: Duration = Duration::from_secs(90 * 24 * 3600),
            |text, _| within(20_000..=315_360_000_000_u64)(text, 0).map(Duration::from_millis),
            "7776000000 (90 days)";
        /// Port for `roo join`, on the address of `secureClientPort`; 0 for none. It must be the
        /// second port of the `server.N` line, if that has one.
        "pki.joinPort" => join_port: u16 = 0, within(0..=u16::MAX);
    }
}
