//! `roo cert client`: an application's credentials in PEM and PKCS12, with the settings that use them.

use std::path::Path;

use anyhow::Result;
use roo_credentials::host_dir::CA;
use roo_credentials::random_text;
use roo_proto::ensemble::host_and_port;
use roo_shell::output::Output;
use roo_status::probe::client_addresses;
use roo_tls::describe;
use roo_tls::pki::Validity;
use serde_json::json;

use super::identity::{admit, superuser_note};
use super::private_file::replace;
use super::{
    PRIVATE_MODE, PUBLIC_MODE, absolute, create_dir, create_file, date, ensemble_config,
    issuance_error, load_authority, rfc3339,
};

const NETTY: &str = "zookeeper.clientCnxnSocket=org.apache.zookeeper.ClientCnxnSocketNetty";

pub(super) fn issue(dir: &Path, name: &str, validity: Validity, out: &mut Output) -> Result<()> {
    let authority = load_authority(dir)?;
    let issued = authority.client(name, validity).map_err(issuance_error)?;
    let identity = describe(&issued.certificates)?;
    let file = admit(dir, name, &identity)?;
    create_dir(dir)?;
    if !dir.join(CA).exists() {
        create_file(&dir.join(CA), authority.certificate(), PUBLIC_MODE)?;
    }
    let [pem, p12, cfg, properties] =
        ["pem", "p12", "cfg", "properties"].map(|it| absolute(&file.with_extension(it)));
    let (ca, password, servers) = (
        absolute(&dir.join(CA)),
        random_text()?,
        ensemble_addresses(dir),
    );
    let stores = |names| store_settings(names, &p12, &password);
    let java = format!(
        "zookeeper.client.secure=true\n{NETTY}\n{}",
        stores(["keyStore", "trustStore"])
    );
    let server_line = servers
        .as_ref()
        .map(|it| format!("server={it}\n"))
        .unwrap_or_default();
    let roo = format!(
        "{server_line}ca={CA}\ncert={}\n",
        file.file_name().unwrap_or_default().display()
    );
    // Files with these names may have been planted, so their owners don't get the new ones.
    replace(
        p12.as_ref(),
        &issued.pkcs12(authority.certificate(), &password)?,
        None,
    )?;
    replace(properties.as_ref(), java.as_bytes(), None)?;
    replace(cfg.as_ref(), roo.as_bytes(), None)?;
    create_file(&file, issued.key_store(), PRIVATE_MODE)?;

    let (id, note) = (&identity.subject, superuser_note(dir, &identity));
    let (hosts, kafka) = (
        servers.as_deref().unwrap_or("HOST:2281"),
        stores(["keystore", "truststore"]),
    );
    let text = format!(
        "{}: valid until {}; copy it, the files with the same name and {CA} to the client

For roo:
export ROO_CLIENT_CONFIGURATION={cfg}

For Java, as in {properties}:
{java}
For kazoo:
KazooClient(hosts={hosts:?}, use_ssl=True, ca={ca:?}, certfile={pem:?}, keyfile={pem:?})

For Kafka's server.properties:
zookeeper.connect={hosts}
zookeeper.ssl.client.enable=true
{NETTY}
{kafka}
In ACLs, the client is x509:{id}{note}",
        file.display(),
        date(validity.to)
    );
    let object = json!({
        "file": pem, "ca": ca, "pkcs12": p12, "password": password, "servers": servers,
        "subject": id, "valid_to": rfc3339(validity.to),
    });
    Ok(out.result(text, &object)?)
}

/// The properties for a key store and a trust store, whose `names` Kafka spells differently.
fn store_settings(names: [&str; 2], file: &str, password: &str) -> String {
    let lines = |name| {
        format!("zookeeper.ssl.{name}.location={file}\nzookeeper.ssl.{name}.password={password}\n")
    };
    names.map(lines).concat()
}

/// The connect string of the ensemble whose CA signs. Members are assumed to use this one's port,
/// and those that share a host with another are left out.
fn ensemble_addresses(dir: &Path) -> Option<String> {
    let config = ensemble_config(dir)?;
    let (member, port) = (config.ensemble?, config.client_tls.secure_address?.port());
    let own = &member
        .ensemble
        .members
        .get(&member.me)?
        .addresses
        .first()?
        .host;
    let addresses = client_addresses(&member.ensemble, port, true)
        .into_iter()
        .filter_map(|(id, address)| {
            address.or_else(|| (id == member.me).then(|| host_and_port(own, port)))
        });
    Some(Vec::from_iter(addresses).join(","))
}
