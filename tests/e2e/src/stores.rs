//! Key stores and trust stores as keytool and openssl write them, today and in the past, each with
//! a handshake between a server and a client that use them.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, anyhow, bail, ensure};
use roo_testkit::servers::{empty_dir, output_of, root};
use roo_tls::{ClientAuth, ClientTls, PasswordSource, ServerTls, StoreSettings, TlsSettings};
use rustls::pki_types::ServerName;
use rustls::{ClientConnection, Connection, ServerConnection};

use crate::clients::programs::command_line;

pub(crate) const PASSWORD: &str = "secret1";

/// What keytool did until Java 11: RC2 for certificates, 3DES for keys, SHA-1.
const LEGACY: &str = "-J-Dkeystore.pkcs12.legacy";

/// Trust stores without any encryption, like `cacerts` since Java 18.
const PLAIN: &[&str] = &[
    "-J-Dkeystore.pkcs12.certProtectionAlgorithm=NONE",
    "-J-Dkeystore.pkcs12.macAlgorithm=NONE",
];

/// Makes every store, and connects with each key store and each trust store.
pub(crate) fn run() -> Result<()> {
    let dir = root().join("target/e2e/stores");
    empty_dir(&dir)?;
    let keys = key_stores(&dir)?;
    let trusts = trust_stores(&dir)?;
    for key in &keys {
        connect(key, &trusts[0]).with_context(|| key.display().to_string())?;
    }
    for trust in &trusts {
        connect(&keys[0], trust).with_context(|| trust.display().to_string())?;
    }
    pss_keys(&dir)?;
    explicit_curve(&dir)?;
    println!(
        "{} key stores and {} trust stores work",
        keys.len(),
        trusts.len()
    );
    Ok(())
}

/// A certificate that spells out its curve can't be used in handshakes, so it must not load.
fn explicit_curve(dir: &Path) -> Result<()> {
    openssl(
        dir,
        "ecparam -name prime256v1 -genkey -noout -out named.key",
    )?;
    openssl(
        dir,
        "ec -in named.key -param_enc explicit -out explicit.key",
    )?;
    openssl(
        dir,
        "req -x509 -key explicit.key -subj /CN=localhost -out explicit.pem",
    )?;
    let store = dir.join("explicit.pem");
    fs::write(
        &store,
        fs::read_to_string(dir.join("named.key"))? + &fs::read_to_string(&store)?,
    )?;
    let error = connect(&store, &store)
        .err()
        .context("an explicit curve was accepted")?;
    ensure!(
        error.to_string().contains("matches its private key"),
        "{error}"
    );
    Ok(())
}

/// Servers and CAs may have RSA-PSS keys, with or without restrictions.
fn pss_keys(dir: &Path) -> Result<()> {
    let new = "req -x509 -nodes -newkey rsa-pss -sigopt rsa_pss_saltlen:digest";
    let restricted = "-sha384 -pkeyopt rsa_pss_keygen_md:sha384 \
                      -pkeyopt rsa_pss_keygen_mgf1_md:sha384 -pkeyopt rsa_pss_keygen_saltlen:48";
    let server = dir.join("pss.pem");
    for options in ["-sha256", restricted] {
        let create = |name: &str, more: &str| {
            openssl(
                dir,
                &format!("{new} {options} -keyout {name}.pem -out {name}.pem {more}"),
            )
        };
        create("pss-ca", "-subj /CN=ca")?;
        create("pss-other", "-subj /CN=ca")?;
        create("pss", "-subj /CN=localhost -CA pss-ca.pem")?;
        connect(&server, &dir.join("pss-ca.pem")).context(options)?;
        let error = connect(&server, &dir.join("pss-other.pem")).err();
        let error = error.context("another CA's certificate was accepted")?;
        ensure!(error.to_string().contains("BadSignature"), "{error}");
    }
    let long_salt = new.replace("saltlen:digest", "saltlen:max");
    let files = "-keyout pss.pem -out pss.pem -subj /CN=localhost -CA pss-ca.pem";
    openssl(dir, &format!("{long_salt} -sha384 {files}"))?;
    let error = connect(&server, &dir.join("pss-ca.pem")).err();
    let error = error.context("a salt that is longer than the hash was accepted")?;
    ensure!(error.to_string().contains("as long as the hash"), "{error}");
    keytool(
        dir,
        "-genkeypair -keyalg RSASSA-PSS -keysize 2048 -dname CN=localhost -keystore pss.p12",
        &[],
    )?;
    connect(&dir.join("pss.p12"), &dir.join("pss.p12"))
}

fn key_stores(dir: &Path) -> Result<Vec<PathBuf>> {
    let first = "-genkeypair -alias server -keyalg RSA -dname CN=localhost -ext san=dns:localhost \
                 -storetype PKCS12 -keystore new.p12";
    keytool(dir, first, &[])?;
    let copy = "-importkeystore -srckeystore new.p12 -srcstorepass secret1";
    let copy = |to: &str, more| keytool(dir, &format!("{copy} -destkeystore {to}"), more);
    copy("legacy.p12", &["-deststoretype", "PKCS12", LEGACY])?;
    copy("server.jks", &["-deststoretype", "JKS"])?;
    // Since Java 9, this is a PKCS#12 store, too.
    copy("misnamed.jks", &[])?;
    let openssl = |arguments: &str| openssl(dir, arguments);
    openssl("pkcs12 -in new.p12 -passin pass:secret1 -nodes -out server.pem")?;
    openssl("pkcs12 -export -in server.pem -out openssl.p12 -passout pass:secret1")?;
    openssl("pkcs12 -export -legacy -in server.pem -out openssl1.p12 -passout pass:secret1")?;
    openssl("x509 -in server.pem -out certificate.pem")?;
    openssl("rsa -in server.pem -traditional -out pkcs1.key")?;
    let pkcs8 = "pkcs8 -topk8 -in server.pem -passout pass:secret1";
    openssl(&format!("{pkcs8} -v2 aes-256-cbc -out aes.key"))?;
    openssl(&format!("{pkcs8} -v1 PBE-SHA1-3DES -out 3des.key"))?;
    // `openssl req` encrypts new keys like this.
    openssl(&format!("{pkcs8} -v2 des3 -out des3.key"))?;
    let certificate = fs::read_to_string(dir.join("certificate.pem"))?;
    for name in ["pkcs1", "aes", "3des", "des3"] {
        let key = fs::read_to_string(dir.join(name).with_extension("key"))?;
        fs::write(dir.join(name).with_extension("pem"), key + &certificate)?;
    }
    let names = "new.p12 legacy.p12 server.jks misnamed.jks server.pem openssl.p12 openssl1.p12 \
                 pkcs1.pem aes.pem 3des.pem des3.pem";
    Ok(names.split(' ').map(|name| dir.join(name)).collect())
}

fn trust_stores(dir: &Path) -> Result<Vec<PathBuf>> {
    let import = "-importcert -noprompt -alias server -file certificate.pem -keystore";
    let pkcs12 = ["-storetype", "PKCS12"];
    for (name, more) in [
        ("trust.p12", &pkcs12[..]),
        ("trust-legacy.p12", &[&pkcs12[..], &[LEGACY]].concat()),
        ("trust-plain.p12", &[&pkcs12[..], PLAIN].concat()),
        ("trust.jks", &["-storetype", "JKS"]),
    ] {
        keytool(dir, &format!("{import} {name}"), more)?;
    }
    let export = "pkcs12 -export -nokeys -in certificate.pem -passout pass:secret1 -out";
    openssl(dir, &format!("{export} trust-openssl.p12"))?;
    let names = "trust.p12 trust-legacy.p12 trust-plain.p12 trust.jks trust-openssl.p12 \
                 certificate.pem server.jks new.p12";
    Ok(names.split(' ').map(|name| dir.join(name)).collect())
}

pub(crate) fn keytool(dir: &Path, arguments: &str, more: &[&str]) -> Result<()> {
    let is_copy = arguments.starts_with("-importkeystore");
    let password = if is_copy {
        "-deststorepass"
    } else {
        "-storepass"
    };
    let mut keytool = command_line(&format!("keytool {arguments}"));
    keytool.args(roo_testkit::apache::JVM_OPTIONS.map(|option| format!("-J{option}")));
    keytool.args(more).args([password, PASSWORD]);
    output_of(keytool.current_dir(dir)).map(drop)
}

pub(crate) fn openssl(dir: &Path, arguments: &str) -> Result<()> {
    output_of(command_line(&format!("openssl {arguments}")).current_dir(dir)).map(drop)
}

/// Connects a server with this key store and a client with this trust store, in memory.
fn connect(key: &Path, trust: &Path) -> Result<()> {
    let store = |path: &Path| StoreSettings {
        password: PasswordSource::Text(PASSWORD.into()),
        ..StoreSettings::at(path)
    };
    let (server, warnings) = ServerTls::load(TlsSettings {
        key_store: Some(store(key)),
        client_auth: ClientAuth::None,
        ..TlsSettings::default()
    })?;
    ensure!(warnings.is_empty(), "{warnings:?}");
    let (client, warnings) = ClientTls::load(TlsSettings {
        trust_store: Some(store(trust)),
        ..TlsSettings::default()
    })?;
    ensure!(warnings.is_empty(), "{warnings:?}");
    let name = ServerName::try_from("localhost")?;
    let mut client = Connection::from(ClientConnection::new(client.config(), name)?);
    let mut server = Connection::from(ServerConnection::new(server.config())?);
    while client.is_handshaking() || server.is_handshaking() {
        let moved = transfer(&mut client, &mut server)? + transfer(&mut server, &mut client)?;
        if moved == 0 {
            bail!("the handshake doesn't end");
        }
    }
    Ok(())
}

fn transfer(from: &mut Connection, to: &mut Connection) -> Result<usize> {
    let mut bytes = Vec::new();
    while from.wants_write() {
        from.write_tls(&mut bytes)?;
    }
    let mut rest = &bytes[..];
    while !rest.is_empty() {
        to.read_tls(&mut rest)?;
        to.process_new_packets()
            .map_err(|error| anyhow!("refused: {error}"))?;
    }
    Ok(bytes.len())
}
