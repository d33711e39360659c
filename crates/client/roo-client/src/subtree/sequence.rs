//! The counters of sequential nodes.

use roo_proto::stat::Stat;

/// The child that restores use for [`super::Change::AdvanceSequence`].
pub const COUNTER_CHILD: &str = "roo-restore-counter";

/// The sequence number of a node's next sequential child, which equals the number of children ever
/// created. `cversion` is creations plus deletions, and `num_children` is creations minus
/// deletions, so their mean is the number of creations.
#[must_use]
pub fn next_sequence(stat: &Stat) -> i64 {
    (i64::from(stat.cversion) + i64::from(stat.num_children)) / 2
}
