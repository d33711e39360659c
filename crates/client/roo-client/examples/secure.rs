//! Connects with TLS and logs in with a password:
//! `cargo run -p roo-client --features tls,sasl --example secure -- HOSTS CA CERTIFICATE USER PASSWORD_FILE`.
#![allow(clippy::print_stdout)] // The example prints its results.

use std::path::PathBuf;

use roo_client::{Client, ClientTls, Login, Options};

/// Where to connect, and what proves who the client is.
pub(crate) struct Access {
    pub(crate) hosts: String,
    /// The certificate of the authority that has certified the servers.
    pub(crate) authority: PathBuf,
    /// The client's own certificate and private key.
    pub(crate) certificate: PathBuf,
    pub(crate) user: String,
    pub(crate) password: String,
}

/// Runs the example; the tests call this too. Returns the client's identities.
pub(crate) async fn run(access: Access) -> Result<Vec<String>, Box<dyn std::error::Error>> {
    let tls = ClientTls::builder()
        .with_trust_store(access.authority, None)
        .with_key_store(access.certificate, None)
        .build()?;
    let options = Options::default()
        .with_tls(tls)
        .with_login(Login::digest_md5(&access.user, &access.password));
    let client = Client::connect(&access.hosts, options).await?;
    let ids = client.who_am_i().await?;
    let ids = ids.iter().map(|id| format!("{}:{}", id.scheme, id.id));
    let ids: Vec<String> = ids.collect();
    println!("the server knows this client as {}", ids.join(", "));
    client.close().await?;
    Ok(ids)
}

#[allow(dead_code)] // The tests have a main of their own.
#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let words: Vec<String> = std::env::args().skip(1).collect();
    let [hosts, authority, certificate, user, password_file] = &words[..] else {
        return Err("expected HOSTS CA CERTIFICATE USER PASSWORD_FILE".into());
    };
    let password = std::fs::read_to_string(password_file)?;
    let access = Access {
        hosts: hosts.clone(),
        authority: authority.into(),
        certificate: certificate.into(),
        user: user.clone(),
        password: password.trim_end().to_owned(),
    };
    run(access).await.map(|_| ())
}
