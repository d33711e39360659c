//! `roo cert`: a small public key infrastructure for TLS, for people who have none. Each certificate
//! is one PEM file that also contains its private key, so that it can be used as a key store by
//! RooKeeper and Apache ZooKeeper.

mod client;
mod identity;
mod private_file;
mod renew;

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{ErrorKind, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{Context as _, Result, bail, ensure};
use clap::builder::RangedI64ValueParser;
use clap::{Args, Subcommand};
use jiff::Timestamp;
use jiff::tz::TimeZone;
use roo_config::ServerConfig;
use roo_config::parse::Settings;
use roo_credentials::host_dir::{CA, CA_KEY, CONFIG, HostDir};
use roo_shell::failure::{Exit, Failure, exit_if_problems};
use roo_shell::output::Output;
use roo_shell::terminal;
use roo_tls::pki::{Authority, Validity};
use roo_tls::{Description, PasswordSource, StoreSettings, TlsSettings, describe};
use serde_json::json;

/// Arguments of `roo cert`.
#[derive(Args, Debug)]
#[command(after_help = "Examples:
  roo cert ca                                 once
  roo cert server zk1 10.0.0.1                for each server
  roo cert client alice                       for each client
  roo cert renew server-zk1.pem               before it expires
  roo cert check alice.p12 --ca trust.pem     would a server accept it?")]
pub struct CertArguments {
    #[command(subcommand)]
    command: Command,
    /// Directory of the certificates and keys. If it has no CA, that of `roo init` is used
    #[arg(long, global = true, value_name = "DIR", default_value = ".")]
    dir: PathBuf,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Create a certificate authority (CA) to sign certificates with.
    ///
    /// Writes ca.pem, which servers and clients need, and ca-key.pem, which only this command needs.
    /// Anyone with ca-key.pem can impersonate any server or client.
    Ca {
        /// Name of the CA
        #[arg(long, default_value = "RooKeeper CA")]
        name: String,
        /// Days until the certificate expires
        #[arg(long, default_value_t = 3650, value_parser = days_parser())]
        days: u32,
    },
    /// Create a server's certificate, as server-NAME.pem.
    Server {
        /// All names and IP addresses by which clients and other servers connect to the server
        #[arg(required = true, value_name = "NAME")]
        names: Vec<String>,
        /// Days until the certificate expires
        #[arg(long, default_value_t = 365, value_parser = days_parser())]
        days: u32,
    },
    /// Create an application's credentials, and print its settings.
    ///
    /// On a host of `roo init`, the ensemble's CA signs them, unless --dir has another.
    Client {
        /// Name of the user or program, such as alice or CN=alice,OU=ops
        name: String,
        /// Days until the certificate expires
        #[arg(long, default_value_t = 365, value_parser = days_parser())]
        days: u32,
    },
    /// Renew certificates, keeping their names.
    ///
    /// A file must contain a certificate from this CA, which may have expired, and its private key. The
    /// certificate must be the one that the file is named after. Servers use a new file without a
    /// restart.
    Renew(renew::RenewArguments),
    /// Show the subject, issuer and expiry date of a certificate.
    Show {
        /// A PEM file with certificates
        #[arg(required = true, value_name = "FILE")]
        files: Vec<PathBuf>,
    },
    /// Check whether a certificate would be accepted, and say why not.
    ///
    /// Applies the same rules as a handshake. Exits with 6 if the certificate would be refused.
    Check(CheckArguments),
}

#[derive(Args, Debug)]
struct CheckArguments {
    /// The certificate with its chain, in PEM, PKCS12 or JKS; it needs no private key
    file: PathBuf,
    /// The trust store of the other side [default: ca.pem in --dir]
    #[arg(long, value_name = "FILE")]
    ca: Option<PathBuf>,
    /// Check it as the certificate of the server with this name or address, not of a client
    #[arg(long, value_name = "NAME")]
    host: Option<String>,
    /// Certificate revocation list (CRL); repeat it for each CA
    #[arg(long, value_name = "FILE")]
    crl: Vec<PathBuf>,
    /// File that contains the password of FILE
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
    /// File that contains the password of the trust store
    #[arg(long, value_name = "FILE")]
    ca_password_file: Option<PathBuf>,
}

/// Limits `--days` to a century, because certificates can't express arbitrary dates.
fn days_parser() -> RangedI64ValueParser<u32> {
    clap::value_parser!(u32).range(..=36_500)
}

/// Runs a subcommand.
pub fn run(arguments: &CertArguments, out: &mut Output) -> Result<(), Failure> {
    let dir = &arguments.dir;
    let valid = |days| Validity::days(now(), days);
    match &arguments.command {
        Command::Ca { name, days } => create_authority(dir, name, valid(*days), out)?,
        Command::Server { names, days } => issue_server(dir, names, valid(*days), out)?,
        Command::Client { name, days } => client::issue(dir, name, valid(*days), out)?,
        Command::Renew(arguments) => renew::run(dir, arguments, out)?,
        Command::Show { files } => {
            for file in files {
                show(file, out)?;
            }
        }
        Command::Check(arguments) => check(dir, arguments, out)?,
    }
    Ok(())
}

fn create_authority(dir: &Path, name: &str, validity: Validity, out: &mut Output) -> Result<()> {
    let (certificate, key) = (dir.join(CA), dir.join(CA_KEY));
    // Check both files before writing one of them.
    for file in [&certificate, &key] {
        ensure!(
            !file.exists(),
            already_exists_error(file, "to create another CA, use a different --dir")
        );
    }
    create_dir(dir)?;
    let authority = Authority::create(name, validity).map_err(issuance_error)?;
    create_file(&key, authority.key(), PRIVATE_MODE)?;
    create_file(&certificate, authority.certificate(), PUBLIC_MODE)?;
    let text = format!(
        "{}: copy it to every server and client\n{}: keep it secret, and away from the servers\n\
         Next: roo cert server NAME ... for each server",
        certificate.display(),
        key.display()
    );
    out.result(
        text,
        &json!({ "ca": absolute(&certificate), "key": absolute(&key) }),
    )?;
    Ok(())
}

/// The names of the files for `roo ensemble up --tls`: the certificates of the CA, the servers and
/// the client.
pub(crate) const DEVELOPMENT_FILES: [&str; 3] =
    [CA, "server-localhost.pem", "client-developer.pem"];

/// Creates an authority with certificates for servers on this machine and a client.
pub(crate) fn create_for_development(dir: &Path) -> Result<()> {
    let validity = Validity::days(now(), 3650);
    let authority = Authority::create("RooKeeper development", validity).map_err(issuance_error)?;
    let server = authority.server(&["localhost", "127.0.0.1", "::1"], validity);
    let client = authority.client("developer", validity);
    let [ca, server_file, client_file] = DEVELOPMENT_FILES.map(|name| dir.join(name));
    create_dir(dir)?;
    for (file, issued) in [(server_file, server), (client_file, client)] {
        create_file(
            &file,
            issued.map_err(issuance_error)?.key_store(),
            PRIVATE_MODE,
        )?;
    }
    create_file(&dir.join(CA_KEY), authority.key(), PRIVATE_MODE)?;
    // Write the CA's certificate last: its existence signals that the other files are complete.
    create_file(&ca, authority.certificate(), PUBLIC_MODE)
}

fn create_dir(dir: &Path) -> Result<()> {
    let created = DirBuilder::new().recursive(true).mode(0o700).create(dir);
    created.with_context(|| format!("cannot create {}", dir.display()))
}

fn issue_server(dir: &Path, names: &[String], validity: Validity, out: &mut Output) -> Result<()> {
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let name = names.first().copied().unwrap_or_default();
    let issued = load_authority(dir)?
        .server(&names, validity)
        .map_err(issuance_error)?;
    let file = identity::admit(dir, name, &describe(&issued.certificates)?)?;
    create_file(&file, issued.key_store(), PRIVATE_MODE)?;
    let display_path = absolute(&file);
    let ca = absolute(&dir.join(CA));
    let text = format!(
        "{}: valid until {}; copy it and {CA} to the server\n\n\
         For clients, add to zoo.cfg (with the paths on the server):\n\
         secureClientPort=2281\n\
         ssl.keyStore.location={display_path}\n\
         ssl.trustStore.location={ca}\n\n\
         For the connections between servers (if they are running, set portUnification=true on\n\
         all of them before sslQuorum=true):\n\
         sslQuorum=true\n\
         ssl.quorum.keyStore.location={display_path}\n\
         ssl.quorum.trustStore.location={ca}",
        file.display(),
        date(validity.to),
    );
    out.result(
        text,
        &json!({ "file": display_path, "ca": ca, "valid_to": rfc3339(validity.to) }),
    )?;
    Ok(())
}

fn show(file: &Path, out: &mut Output) -> Result<()> {
    let found = describe(&read(file)?).with_context(|| file.display().to_string())?;
    let Description {
        subject,
        issuer,
        names,
        valid,
        ..
    } = found;
    let object = json!({
        "file": absolute(file), "subject": subject, "names": names, "issuer": issuer,
        "valid_from": rfc3339(valid.from), "valid_to": rfc3339(valid.to),
    });
    let names = match names.join(", ") {
        none if none.is_empty() => String::new(),
        names => format!("names    {names}\n"),
    };
    let state = if valid.to < now() { " (expired)" } else { "" };
    let text = format!(
        "subject  {subject}\n{names}issuer   {issuer}\nvalid    {} to {}{state}",
        date(valid.from),
        date(valid.to)
    );
    out.result(text, &object)?;
    Ok(())
}

fn check(dir: &Path, arguments: &CheckArguments, out: &mut Output) -> Result<()> {
    let store = |path: PathBuf, password: Option<PathBuf>| StoreSettings {
        password: password.map_or(PasswordSource::None, PasswordSource::File),
        ..StoreSettings::at(path)
    };
    let ca = arguments.ca.clone().unwrap_or_else(|| dir.join(CA));
    let settings = TlsSettings {
        key_store: Some(store(
            arguments.file.clone(),
            arguments.password_file.clone(),
        )),
        trust_store: Some(store(ca, arguments.ca_password_file.clone())),
        crl: !arguments.crl.is_empty(),
        crl_files: arguments.crl.clone(),
        ..TlsSettings::default()
    };
    let verdict = roo_tls::check(&settings, arguments.host.as_deref(), now());
    let verdict = verdict.map_err(|error| {
        let advice = match error.key {
            "keyStore.password" => " (--password-file)",
            "trustStore.password" => " (--ca-password-file)",
            "trustStore.location" => " (--ca)",
            _ => "",
        };
        Failure::usage(format!("{error}{advice}"))
    })?;
    for warning in &verdict.warnings {
        terminal::print_stderr(format!("roo: {warning}"));
    }
    if out.is_json() {
        terminal::print_json(&json!({
            "file": absolute(&arguments.file), "subject": verdict.subject,
            "accepted": verdict.refusal.is_none(),
            "reason": verdict.refusal.as_ref().map(ToString::to_string),
        }))?;
        return Ok(exit_if_problems(verdict.refusal.is_some())?);
    }
    let display_path = arguments.file.display();
    if let Some(reason) = verdict.refusal {
        bail!(Failure::new(
            Exit::Problems,
            format!("{display_path} would be refused: {reason}")
        ));
    }
    match &arguments.host {
        Some(host) => terminal::print(format_args!(
            "{display_path}: accepted as the server {host}"
        ))?,
        None => terminal::print(format_args!(
            "{display_path}: accepted as the client x509:{}",
            verdict.subject
        ))?,
    }
    Ok(())
}

/// Whether the CA of `roo init` signs, because `dir` has no other.
fn uses_ensemble_ca(dir: &Path, host: &HostDir) -> bool {
    host.is_complete()
        && read(&dir.join(CA))
            .ok()
            .is_none_or(|own| host.read(CA).is_ok_and(|it| it == own))
}

/// The configuration of this host's server, if its ensemble's CA signs.
fn ensemble_config(dir: &Path) -> Option<ServerConfig> {
    let host = Some(HostDir::from_environment()).filter(|host| uses_ensemble_ca(dir, host))?;
    let mut settings = Settings::default();
    settings.read_file(&host.path(CONFIG)).ok()?;
    settings.config().ok()
}

/// Reads the authority that `roo cert ca` or `roo init` has created.
fn load_authority(dir: &Path) -> Result<Authority> {
    let host = HostDir::from_environment();
    let dir = if uses_ensemble_ca(dir, &host) {
        &host.0
    } else {
        dir
    };
    let (certificate, key) = (dir.join(CA), dir.join(CA_KEY));
    if let Some(missing) = [&certificate, &key].into_iter().find(|it| !it.exists()) {
        bail!(Failure::usage(format!(
            "{} doesn't exist; create a CA with roo cert ca, or name its directory with \
             --dir",
            missing.display()
        )));
    }
    let authority = Authority::from_pem(&read(&certificate)?, &read(&key)?);
    authority.with_context(|| format!("cannot use {} and {}", certificate.display(), key.display()))
}

fn read(file: &Path) -> Result<String> {
    fs::read_to_string(file).with_context(|| format!("cannot read {}", file.display()))
}

fn issuance_error(error: impl ToString) -> Failure {
    Failure::usage(error.to_string())
}

fn already_exists_error(file: &Path, advice: &str) -> Failure {
    Failure::failed(format!("{} already exists; {advice}", file.display()))
}

const PRIVATE_MODE: u32 = 0o600;
const PUBLIC_MODE: u32 = 0o644;

/// Writes a new file; an existing one is never overwritten.
fn create_file(file: &Path, content: impl AsRef<[u8]>, mode: u32) -> Result<()> {
    let mut options = OpenOptions::new();
    let opened = options.write(true).create_new(true).mode(mode).open(file);
    let written = opened.and_then(|mut opened: File| {
        opened.write_all(content.as_ref())?;
        opened.sync_all()
    });
    written.map_err(|error| {
        let reason = match error.kind() {
            ErrorKind::NotFound => "its directory doesn't exist".to_owned(),
            _ => error.to_string(),
        };
        Failure::failed(format!("cannot create {}: {reason}", file.display())).into()
    })
}

fn absolute(file: &Path) -> String {
    let full = std::path::absolute(file);
    full.unwrap_or_else(|_| file.to_owned())
        .display()
        .to_string()
}

pub(crate) fn now() -> SystemTime {
    let seconds = u64::try_from(Timestamp::now().as_second());
    UNIX_EPOCH + Duration::from_secs(seconds.unwrap_or_default())
}

/// The time for JSON, as in RFC 3339.
fn rfc3339(time: SystemTime) -> Option<String> {
    Timestamp::try_from(time).ok().map(|time| time.to_string())
}

/// The day in UTC.
fn date(time: SystemTime) -> String {
    match Timestamp::try_from(time) {
        Ok(time) => {
            let day = time.to_zoned_datetime(TimeZone::UTC);
            day.strftime("%Y-%m-%d").to_string()
        }
        Err(_) => "an unknown time".to_owned(),
    }
}
