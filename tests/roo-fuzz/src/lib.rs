//! The code that is fuzzed: one function for each place where RooKeeper reads bytes that others
//! wrote. A defect is a panic, an excessive allocation, or a hang.
//!
//! `fuzz/` builds a libFuzzer program from each function. The tests here run each one over its
//! seeds in `fuzz/corpus`, so that known defects don't come back. A new target needs a function, a
//! line in [`TARGETS`], a file in `fuzz/fuzz_targets` with its `[[bin]]`, and a folder of seeds.
//!
//! In reading order: [`wire`], what clients send; [`login`] and [`kerberos`], how they log in;
//! [`certificates`] and [`chains`], who they are; [`credentials`], whom an ensemble of `roo init`
//! trusts; [`text`], what people write; [`files`], the files in the data
//! directory; [`quorum`], what Apache's servers send to other servers; [`session`], a whole server
//! without sockets and files.

pub mod certificates;
pub mod chains;
pub mod credentials;
pub mod files;
pub mod kerberos;
mod keys;
pub mod login;
pub mod quorum;
pub mod session;
pub mod text;
pub mod wire;

/// A target: takes any bytes, and panics if the code under test has a defect.
pub type Target = fn(&[u8]);

/// Every target by name, which is also the name of its seeds' folder.
pub const TARGETS: &[(&str, Target)] = &[
    ("client_packets", wire::client_packets),
    ("connect_request", wire::connect_request),
    ("first_bytes", wire::first_bytes),
    ("dialect", wire::dialect),
    ("sasl_tokens", login::sasl_tokens),
    ("jaas_file", login::jaas_file),
    ("zoo_cfg", text::zoo_cfg),
    ("dynamic_config", text::dynamic_config),
    ("acl_and_path", text::acl_and_path),
    ("log_record", files::log_record),
    ("log_file", files::log_file),
    ("log_replay", files::log_replay),
    ("snapshot_file", files::snapshot_file),
    ("snapshot_body", files::snapshot_body),
    ("kerberos_files", kerberos::kerberos_files),
    ("kerberos_tokens", kerberos::kerberos_tokens),
    ("certificate", certificates::certificate),
    ("certificate_chain", chains::certificate_chain),
    ("join_request", credentials::join_request),
    ("registry", credentials::registry),
    ("key_store", certificates::key_store),
    ("quorum_messages", quorum::quorum_messages),
    ("quorum_snapshot", quorum::quorum_snapshot),
    ("session", session::session),
];

/// Takes `n` bytes from the front, or fewer at the end.
pub(crate) fn take<'b>(bytes: &mut &'b [u8], n: usize) -> &'b [u8] {
    let (front, rest) = bytes.split_at(n.min(bytes.len()));
    *bytes = rest;
    front
}

/// Takes a length of two bytes, then that many bytes.
pub(crate) fn take_chunk<'b>(bytes: &mut &'b [u8]) -> &'b [u8] {
    let length = take(bytes, 2)
        .iter()
        .fold(0, |sum, byte| sum << 8 | usize::from(*byte));
    take(bytes, length)
}

#[cfg(test)]
mod tests;
