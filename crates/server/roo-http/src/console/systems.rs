//! Recognises well-known systems that use ZooKeeper, such as Kafka and HBase, by their ephemeral
//! nodes, so that the console can show their leaders and members. To add a system, add its nodes to
//! [`ROLES`].

use std::collections::BTreeMap;

use percent_encoding::percent_decode_str;
use prost::Message;
use roo_base::limits;
use roo_proto::path::{join, split};
use roo_server::access::Principal;
use roo_state::state::State;
use roo_state::tree::NodeId;
use serde::Serialize;
use serde_json::Value;

use super::Console;
use super::masks::is_masked;
use super::order::sort_key;

/// A role in a system, such as Kafka's broker, and how to recognise its ephemeral node.
#[derive(Debug)]
struct Role {
    system: &'static str,
    /// What the system's documentation calls the node's owner.
    title: &'static str,
    is_leader: bool,
    /// The path below the system's root, which may be anywhere. `*` is any name.
    pattern: &'static str,
    root: RootCondition,
    name: NameExtractor,
}

/// An extra condition on a system's root node, which avoids false matches of a generic pattern.
#[derive(Clone, Copy, Debug)]
enum RootCondition {
    Any,
    /// The root has a child with this name.
    With(&'static str),
    /// The root's parent has this name.
    In(&'static str),
}

/// How to extract a member's name, from the node's path alone or also from its data. The functions
/// get the path segments that `*` matched, joined by `/`, and return `None` if the node turns out
/// not to belong to their system.
#[derive(Clone, Copy, Debug)]
enum NameExtractor {
    Path(fn(&str) -> Option<String>),
    Data(fn(&str, &[u8]) -> Option<String>),
}

const LEADER: bool = true;
const MEMBER: bool = false;

/// All known roles. The first row that matches a path applies.
#[rustfmt::skip]
const ROLES: &[Role] = {
    use NameExtractor::{Data, Path};
    use RootCondition::{Any, In, With};
    const fn role(
        system: &'static str, title: &'static str, is_leader: bool, pattern: &'static str, root: RootCondition, name: NameExtractor,
    ) -> Role {
        Role { system, title, is_leader, pattern, root, name }
    }
    &[
        role("Kafka",      "Controller",      LEADER, "controller",                         With("brokers"),        Data(kafka_controller)),
        role("Kafka",      "Broker",          MEMBER, "brokers/ids/*",                      Any,                    Data(kafka_broker)),
        role("HBase",      "Master",          LEADER, "master",                             With("rs"),             Data(hbase_master)),
        role("HBase",      "Backup master",   MEMBER, "backup-masters/*",                   With("rs"),             Path(hbase_server)),
        role("HBase",      "RegionServer",    MEMBER, "rs/*",                               Any,                    Path(hbase_server)),
        role("Solr",       "Overseer",        LEADER, "overseer_elect/leader",              Any,                    Data(solr_overseer)),
        role("Solr",       "Live node",       MEMBER, "live_nodes/*",                       With("overseer_elect"), Path(verbatim)),
        role("Solr",       "Shard leader",    LEADER, "collections/*/leaders/*/leader",     With("live_nodes"),     Data(solr_shard)),
        role("HDFS",       "Active NameNode", LEADER, "ActiveStandbyElectorLock",           Any,                    Data(hdfs_name_node)),
        role("Flink",      "JobManager",      LEADER, "leader/rest_server/connection_info", Any,                    Data(flink_address)),
        role("Flink",      "Candidate",       MEMBER, "leader/latch/*",                     Any,                    Path(flink_candidate)),
        role("Patroni",    "Leader",          LEADER, "leader",                             With("initialize"),     Data(text)),
        role("Patroni",    "Member",          MEMBER, "members/*",                          With("initialize"),     Path(verbatim)),
        role("ClickHouse", "Active replica",  MEMBER, "replicas/*/is_active",               Any,                    Path(verbatim)),
        role("Dubbo",      "Provider",        MEMBER, "providers/*",                        Any,                    Path(dubbo_url)),
        role("Dubbo",      "Consumer",        MEMBER, "consumers/*",                        Any,                    Path(dubbo_url)),
        role("Dubbo",      "Instance",        MEMBER, "*",                                  In("services"),         Data(dubbo_instance)),
    ]
};

/// A cluster of a system; for Dubbo a service, and for ClickHouse a table.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct System {
    pub system: &'static str,
    pub path: String,
    /// At most `limits::CONSOLE_CONTENDERS` members, in the order of [`ROLES`].
    pub members: Vec<Member>,
    pub total: usize,
    /// The title of the leader, if the system should have one and has none.
    pub vacant: Option<&'static str>,
}

/// The owner of one of a system's nodes.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Member {
    pub system: &'static str,
    pub title: &'static str,
    pub is_leader: bool,
    /// The member's name. It's empty if the node doesn't contain one, or if the data is masked.
    pub name: String,
    pub node: String,
    #[serde(with = "roo_status::hexadecimal")]
    pub session: i64,
    pub address: Option<String>,
    /// When the node was created, in ms since 1970.
    pub since_at: i64,
}

/// A copy of a node whose path fits a role, so that its data can be decoded without the state's lock.
#[derive(Debug)]
pub(super) struct Candidate {
    /// The index in [`ROLES`].
    row: usize,
    role: &'static Role,
    root: String,
    /// The path segments that `*` matched, joined by `/`.
    wildcards: String,
    path: String,
    data: Vec<u8>,
    /// Whether `console.mask` hides the data, which may then identify the system but isn't shown.
    is_masked: bool,
    session: i64,
    created_at: i64,
}

/// Data is truncated to this many bytes before it's decoded. Real registrations are shorter.
const MAX_DATA_BYTES: usize = 64 * 1024;
const MAX_NAME_BYTES: usize = 200;

impl Role {
    /// If `path` matches this role, returns the system's root and the segments that `*` matched.
    fn match_path<'p>(
        &self,
        path: &'p str,
        exists: impl Fn(&str) -> bool,
    ) -> Option<(&'p str, String)> {
        let (mut root, mut wildcards) = (path, Vec::new());
        for wanted in self.pattern.rsplit('/') {
            let (parent, name) = split(root).filter(|(_, name)| !name.is_empty())?;
            match wanted {
                "*" => wildcards.insert(0, name),
                _ if wanted == name => {}
                _ => return None,
            }
            root = parent;
        }
        let is_root = match self.root {
            RootCondition::Any => true,
            RootCondition::With(child) => exists(&join(root, child)),
            RootCondition::In(name) => split(split(root)?.0)?.1 == name,
        };
        is_root.then(|| (root, wildcards.join("/")))
    }
}

impl Candidate {
    /// The approximate memory that the candidate takes, in bytes.
    pub(super) fn size(&self) -> usize {
        2 * self.path.len() + self.data.len()
    }

    /// Decodes the member that owns the node; `None` if the node doesn't belong to the system.
    pub(super) fn member(&self) -> Option<Member> {
        let mut name = match self.role.name {
            NameExtractor::Path(name) => name(&self.wildcards)?,
            NameExtractor::Data(name) => name(&self.wildcards, &self.data)?,
        };
        if self.is_masked && matches!(self.role.name, NameExtractor::Data(_)) {
            name.clone_from(&self.wildcards);
        }
        name.truncate(name.floor_char_boundary(MAX_NAME_BYTES));
        Some(Member {
            system: self.role.system,
            title: self.role.title,
            is_leader: self.role.is_leader,
            name,
            node: self.path.clone(),
            session: self.session,
            address: None,
            since_at: self.created_at,
        })
    }
}

impl Console {
    /// Copies an ephemeral node if its path fits a role, and the user may read it.
    pub(super) fn candidate(
        &self,
        state: &State,
        principal: &Principal,
        path: &str,
        node: NodeId,
    ) -> Option<Candidate> {
        let stat = state.tree.stat(node);
        if stat.ephemeral_owner == 0 || !principal.may_read(state, node) {
            return None;
        }
        let exists = |path: &str| state.tree.find(path).is_some();
        let mut roles = ROLES.iter().enumerate();
        let (row, role, (root, wildcards)) =
            roles.find_map(|(row, role)| Some((row, role, role.match_path(path, exists)?)))?;
        let data = state.tree.data(node).unwrap_or_default();
        let data = data.get(..MAX_DATA_BYTES).unwrap_or(data);
        Some(Candidate {
            row,
            role,
            root: root.to_owned(),
            wildcards,
            path: path.to_owned(),
            data: data.to_vec(),
            is_masked: is_masked(&self.config.admin.console_mask, path),
            session: stat.ephemeral_owner,
            created_at: stat.ctime,
        })
    }

    /// Groups members by system and root path. Systems with a leader role come first, because they
    /// have few entries, which shouldn't be lost when the list is truncated.
    pub(super) fn systems(&self, mut candidates: Vec<Candidate>) -> Vec<System> {
        candidates.sort_by_cached_key(|it| (it.row, sort_key(&it.wildcards)));
        let mut clusters: BTreeMap<_, Vec<Member>> = BTreeMap::new();
        for candidate in &candidates {
            if let Some(member) = candidate.member() {
                let key = (
                    leader_of(member.system).is_none(),
                    member.system,
                    &candidate.root,
                );
                clusters.entry(key).or_default().push(member);
            }
        }
        let system = |((_, system, root), mut members): ((_, _, &String), Vec<Member>)| {
            resolve_leader_name(&mut members);
            let total = members.len();
            members.truncate(limits::CONSOLE_CONTENDERS);
            let is_vacant = |role: &&Role| {
                let path = join(root, role.pattern);
                self.shared.state.read().tree.find(&path).is_none()
            };
            System {
                system,
                path: root.clone(),
                members,
                total,
                vacant: leader_of(system).filter(is_vacant).map(|role| role.title),
            }
        };
        clusters.into_iter().map(system).collect()
    }
}

fn leader_of(system: &str) -> Option<&'static Role> {
    ROLES.iter().find(|it| it.system == system && it.is_leader)
}

/// If the leader is identified only by the name of a member's node, such as a Kafka broker id,
/// gives it that member's full display name.
fn resolve_leader_name(members: &mut [Member]) {
    if let [leader, others @ ..] = members
        && leader.is_leader
        && let Some(member) = (others.iter())
            .find(|other| split(&other.node).is_some_and(|(_, name)| name == leader.name))
    {
        leader.name.clone_from(&member.name);
    }
}

fn verbatim(name: &str) -> Option<String> {
    Some(name.to_owned())
}

fn text(_: &str, data: &[u8]) -> Option<String> {
    String::from_utf8(data.to_vec()).ok()
}

/// The text or number at a JSON pointer.
fn json_field(data: &[u8], pointer: &str) -> Option<String> {
    match serde_json::from_slice::<Value>(data)
        .ok()?
        .pointer(pointer)?
    {
        Value::String(text) => Some(text.clone()),
        Value::Number(number) => Some(number.to_string()),
        _ => None,
    }
}

fn kafka_controller(_: &str, data: &[u8]) -> Option<String> {
    json_field(data, "/brokerid")
}

fn kafka_broker(id: &str, data: &[u8]) -> Option<String> {
    // The field `host` is null without a plaintext listener.
    let endpoint = json_field(data, "/endpoints/0")?;
    Some(format!("{id} ({})", endpoint.split_once("://")?.1))
}

#[derive(Message)]
struct HbaseMaster {
    #[prost(message, optional, tag = "1")]
    server: Option<HbaseServer>,
}

#[derive(Message)]
struct HbaseServer {
    #[prost(string, tag = "1")]
    host: String,
    #[prost(uint32, tag = "2")]
    port: u32,
}

/// Extracts `HOST:PORT` from the data of HBase's master node: the byte 0xFF, a length-prefixed
/// writer id, the magic `PBUF`, and a protobuf message.
fn hbase_master(_: &str, data: &[u8]) -> Option<String> {
    let (length, rest) = data.strip_prefix(b"\xff")?.split_first_chunk()?;
    let rest = rest.get(usize::try_from(u32::from_be_bytes(*length)).ok()?..)?;
    let master = HbaseMaster::decode(rest.strip_prefix(b"PBUF")?).ok()?;
    master.server.map(|it| format!("{}:{}", it.host, it.port))
}

/// Extracts `HOST:PORT` from a node name of the form `HOST,PORT,START`.
fn hbase_server(name: &str) -> Option<String> {
    let (host, rest) = name.split_once(',')?;
    let port: u16 = rest.split_once(',')?.0.parse().ok()?;
    Some(format!("{host}:{port}"))
}

/// Extracts `NODE` from an id of the form `SESSION-NODE-n_SEQUENCE`. `SESSION` may be negative.
fn solr_overseer(_: &str, data: &[u8]) -> Option<String> {
    let id = json_field(data, "/id")?;
    let (_, rest) = id.trim_start_matches('-').split_once('-')?;
    Some(rest.rsplit_once("-n_")?.0.to_owned())
}

fn solr_shard(shard: &str, data: &[u8]) -> Option<String> {
    Some(format!("{shard} ({})", json_field(data, "/node_name")?))
}

#[derive(Message)]
struct NameNode {
    #[prost(string, tag = "2")]
    id: String,
    #[prost(string, optional, tag = "3")]
    host: Option<String>,
    #[prost(int32, tag = "4")]
    port: i32,
}

/// Decodes the id and address of the active NameNode. YARN uses the same node name, but its message
/// has no host, and yields `None`.
fn hdfs_name_node(_: &str, data: &[u8]) -> Option<String> {
    let NameNode { id, host, port } = NameNode::decode(data).ok()?;
    Some(format!("{id} ({}:{port})", host?))
}

/// The string at the beginning of a Java object stream.
fn flink_address(_: &str, data: &[u8]) -> Option<String> {
    let stream = data.strip_prefix(b"\xac\xed\x00\x05")?;
    // Skip the tag and length of Java's `TC_BLOCKDATA` or `TC_BLOCKDATALONG`.
    let ([0x77, _, block @ ..] | [0x7a, _, _, _, _, block @ ..]) = stream else {
        return None;
    };
    let (length, rest) = block.split_first_chunk()?;
    text("", rest.get(..usize::from(u16::from_be_bytes(*length)))?)
}

/// Recognises a Flink leader latch. The name is empty, because the node doesn't identify its owner.
fn flink_candidate(name: &str) -> Option<String> {
    name.contains("-latch-").then(String::new)
}

/// Extracts the application and address from a percent-encoded URL, leaving out any password.
fn dubbo_url(name: &str) -> Option<String> {
    let url = percent_decode_str(name).decode_utf8().ok()?;
    let (location, query) = url.split_once("://")?.1.split_once('?')?;
    let address = location.split('/').next()?.rsplit('@').next()?;
    let mut parameters = query.split('&');
    let application = parameters.find_map(|it| it.strip_prefix("application="))?;
    Some(format!("{application} ({address})"))
}

/// Returns the address if the payload's class is Dubbo's. Other users of Curator's service
/// discovery have the same node layout.
fn dubbo_instance(address: &str, data: &[u8]) -> Option<String> {
    let class = json_field(data, "/payload/@class")?;
    (class.starts_with("org.apache.dubbo.")).then(|| address.to_owned())
}
