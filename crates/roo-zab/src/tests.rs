//! Tests with whole servers, on a simulated network and simulated disks.

mod avoidance;
mod empty_servers;
mod finding_a_leader;
mod garbage;
pub(crate) mod harness;
mod hostile;
mod leading;
mod random;
mod recovery;
mod transcripts;
