//! The `op_count_*` metrics of Apache ZooKeeper. They are derived from the histograms of request
//! durations, so they add no cost per request.

use roo_proto::op_code;
use roo_telemetry::counters::Kind;
use roo_telemetry::stats::durations::index_of;

use super::{Metric, Source};

// Compat: C-273 in differences.md: these counters include rejected writes, most of which Apache
// omits.
const fn count(name: &'static str, op: i32) -> Metric {
    Metric {
        name,
        kind: Kind::Counter,
        help: "Requests of this kind that this server has answered.",
        label: "",
        source: Source::Operation(index_of(op)),
    }
}

pub(super) const OPERATIONS: &[Metric] = &[
    Metric {
        name: "op_count_total",
        kind: Kind::Counter,
        help: "The sum of the other counters of operations.",
        label: "",
        source: Source::Computed(|sample| {
            Some(sample.shared.stats.request_durations.total().into())
        }),
    },
    count("op_count_create", op_code::CREATE),
    count("op_count_delete", op_code::DELETE),
    count("op_count_exists", op_code::EXISTS),
    count("op_count_get_data", op_code::GET_DATA),
    count("op_count_set_data", op_code::SET_DATA),
    count("op_count_get_acl", op_code::GET_ACL),
    count("op_count_set_acl", op_code::SET_ACL),
    count("op_count_get_children", op_code::GET_CHILDREN),
    count(
        "op_count_get_all_children_number",
        op_code::GET_ALL_CHILDREN_NUMBER,
    ),
    count("op_count_get_ephemerals", op_code::GET_EPHEMERALS),
    count("op_count_sync", op_code::SYNC),
    count("op_count_ping", op_code::PING),
    count("op_count_check", op_code::CHECK),
    count("op_count_multi", op_code::MULTI),
    count("op_count_multi_read", op_code::MULTI_READ),
    count("op_count_reconfig", op_code::RECONFIG),
    count("op_count_create_session", op_code::CREATE_SESSION),
    count("op_count_close_session", op_code::CLOSE_SESSION),
    count("op_count_set_watches", op_code::SET_WATCHES),
    count("op_count_add_watch", op_code::ADD_WATCH),
    count("op_count_check_watches", op_code::CHECK_WATCHES),
    count("op_count_remove_watches", op_code::REMOVE_WATCHES),
    count("op_count_who_am_i", op_code::WHO_AM_I),
];
