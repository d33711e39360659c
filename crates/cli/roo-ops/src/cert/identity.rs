//! Checks the name of a new certificate for `roo cert`, and chooses the name of its file. A
//! certificate's subject is also its owner's identity, so a name is refused if it would give
//! unexpected rights, such as letting a client pose as a server.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Result, bail, ensure};
use roo_command::failure::Failure;
use roo_credentials::host_dir::{OPERATOR_NAME, SERVER};
use roo_tls::{Description, describe, hosts_overlap};

use super::private_file::PrivateFile;
use super::{already_exists_error, ensemble_config, signing_host};

/// `server` or `client`, as in the names of the subcommands and the files.
pub(super) fn kind(certificate: &Description) -> &'static str {
    if certificate.is_for_servers {
        "server"
    } else {
        "client"
    }
}

fn short_name(certificate: &Description) -> &str {
    let common_name = certificate.common_name.as_ref();
    common_name.unwrap_or(&certificate.subject)
}

/// `KIND-NAME.pem`. A leading `*.` is dropped from the name, and characters that are unsafe in file
/// names become `_`.
pub(super) fn file_name(certificate: &Description) -> String {
    let is_plain = |c: char| c.is_alphanumeric() || "-._@+ ".contains(c);
    let name = short_name(certificate).trim_start_matches("*.");
    let name = name.replace(|c: char| !is_plain(c), "_");
    format!("{}-{name}.pem", kind(certificate))
}

/// What to print after the subject.
pub(super) const fn superuser_note(is_operator: bool) -> &'static str {
    if is_operator { ", a superuser" } else { "" }
}

/// Checks that a new certificate, which was requested for `name`, gives no more rights than that name
/// suggests. Returns the path for it, which doesn't exist yet.
pub(super) fn admit(dir: &Path, name: &str, new: &Description) -> Result<PathBuf> {
    let refuse = |reason: &str| {
        let kind = kind(new);
        Failure::usage(format!(
            "cannot issue a certificate for the {kind} {name:?}: {reason}"
        ))
    };
    let short = short_name(new);
    ensure!(
        !short.is_empty() && short == short.trim() && !name.contains(char::is_control),
        refuse(
            "the name is empty, or has control characters or surrounding spaces; choose another"
        )
    );
    // Servers can log in as clients, too.
    let is_reserved = signing_host(dir).is_some() && short.split('@').next() == Some(OPERATOR_NAME);
    ensure!(
        !is_reserved,
        refuse(&format!(
            "{OPERATOR_NAME} is the superuser on the hosts of `roo init`; choose another name, and add \
             --operator for a superuser's credentials"
        ))
    );
    // Apache's servers, and ours before 0.7.0, take a client's common name for a host name.
    let (own, others) = (hosts(new), hosts_of_other_kind(dir, new));
    let is_own = |other: &&String| own.iter().any(|it| hosts_overlap(it, other));
    if let Some(host) = others.iter().find(is_own) {
        bail!(refuse(&format!(
            "a client and a server would share the name {host}, so the client could impersonate \
             the server; choose another name"
        )));
    }
    let file = dir.join(file_name(new));
    let advice = format!(
        "replace it with roo cert renew {}, or delete it if it was revoked",
        file.display()
    );
    ensure!(
        file.symlink_metadata().is_err(),
        already_exists_error(&file, &advice)
    );
    Ok(file)
}

/// The hosts that a certificate can stand for.
fn hosts(certificate: &Description) -> Vec<String> {
    if certificate.names.is_empty() {
        Vec::from_iter(certificate.common_name.clone())
    } else {
        certificate.names.clone()
    }
}

/// The hosts of the known servers if `new` is for a client, and those of the known clients otherwise.
fn hosts_of_other_kind(dir: &Path, new: &Description) -> Vec<String> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    let mut files = Vec::from_iter(entries.map(|it| it.path()));
    files.retain(|it| it.extension().is_some_and(|it| it == "pem"));
    files.extend(signing_host(dir).map(|host| host.path(SERVER)));
    let certificates = files
        .iter()
        .filter_map(|it| describe(&PrivateFile::read(it).ok()?.text).ok())
        .filter(|it| !it.is_authority && it.is_for_servers != new.is_for_servers);
    let mut found = Vec::from_iter(certificates.flat_map(|it| hosts(&it)));
    if !new.is_for_servers
        && let Some(member) = ensemble_config(dir).and_then(|it| it.ensemble)
    {
        let members = member.ensemble.members.values();
        found.extend(
            members
                .flat_map(|it| &it.addresses)
                .map(|it| it.host.clone()),
        );
    }
    found
}
