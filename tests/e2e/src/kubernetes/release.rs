//! A release of the chart, through `helm` and `kubectl`.

use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use roo_testkit::servers::{four_letter_word, output_of, root};
use roo_testkit::wait::Wait;
use serde_json::{Value, json};

use super::DIR;

pub(super) const NAMESPACE: &str = "test";
/// For everything that restarts pods, on a busy machine.
pub(super) const ROLLOUT_WAIT: Wait = Wait::at_most(Duration::from_secs(600)).every_ms(500);
const WAIT: &str = "--wait --timeout 10m";
/// The values for a small cluster with one node.
const ONE_NODE: &str =
    "image.repository=localhost/rookeeper,antiAffinity=preferred,resources.requests.cpu=0";

/// A command in the test's namespace. No argument may contain a space.
fn command(program: &str, arguments: &str) -> Command {
    let mut command = Command::new(program);
    command.args(["--namespace", NAMESPACE]);
    command.args(arguments.split_whitespace());
    command.current_dir(root());
    command
}

pub(super) fn kubectl(arguments: &str) -> Result<String> {
    output_of(&mut command("kubectl", arguments))
}

pub(super) fn helm(arguments: &str) -> Result<String> {
    output_of(&mut command("helm", arguments))
}

/// Creates volumes that any claim can use, once.
pub(super) fn create_volumes(count: u32) -> Result<()> {
    let node = json!({"key": "kubernetes.io/hostname", "operator": "Exists"});
    let mut volumes = Vec::new();
    for number in 0..count {
        let path = format!("{DIR}/volume-{number}");
        fs::create_dir(&path)?;
        volumes.push(json!({
            "apiVersion": "v1",
            "kind": "PersistentVolume",
            "metadata": {"generateName": "volume-"},
            "spec": {
                "capacity": {"storage": "10Gi"},
                "accessModes": ["ReadWriteOnce"],
                "local": {"path": path},
                "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [node]}]}},
            },
        }));
    }
    let file = Path::new(DIR).join("volumes.json");
    let list = json!({"apiVersion": "v1", "kind": "List", "items": volumes});
    fs::write(&file, list.to_string())?;
    kubectl(&format!("create --filename {}", file.display())).map(drop)
}

/// Prints what explains a failure, since the node's files disappear with it.
pub(super) fn print_diagnosis() {
    for arguments in [
        "get pods,persistentvolumeclaims",
        "events --types Warning",
        "logs --selector app.kubernetes.io/name --all-containers --prefix --tail 20 --ignore-errors",
    ] {
        let text = kubectl(arguments).unwrap_or_else(|error| error.to_string());
        eprintln!("{text}");
    }
}

pub(super) struct Release {
    pub(super) name: &'static str,
    /// The name of its StatefulSet, and of its service for clients.
    pub(super) full_name: String,
    /// The environment of its servers.
    env: Value,
}

impl Release {
    pub(super) fn new(name: &'static str, env: &[(&str, String)]) -> Self {
        let env = env.iter();
        let env = env.map(|(name, value)| json!({"name": name, "value": value}));
        Self {
            name,
            full_name: format!("{name}-rookeeper"),
            env: env.collect(),
        }
    }

    fn apply(&self, verb: &str, options: &str) -> Result<String> {
        let name = self.name;
        helm(&format!(
            "{verb} {name} packaging/chart/rookeeper {options}"
        ))
    }

    pub(super) fn install(&self, values: &str) -> Result<()> {
        let env = &self.env;
        let options = format!("{WAIT} --set-json env={env} --set {ONE_NODE},{values}");
        self.apply("install", &options).map(drop)
    }

    /// Changes values, waits until all servers have restarted, and returns the chart's notes.
    pub(super) fn upgrade(&self, values: &str) -> Result<String> {
        self.apply("upgrade", &format!("{WAIT} --reuse-values --set {values}"))
    }

    /// Returns to the previous revision, without evaluating any template, and waits.
    pub(super) fn roll_back(&self) -> Result<()> {
        helm(&format!("rollback {} {WAIT}", self.name)).map(drop)
    }

    /// Checks that the chart refuses an upgrade, with this advice.
    pub(super) fn refuses(&self, values: &str, advice: &str) -> Result<()> {
        let refusal = self.upgrade(values).err();
        let refusal = refusal.with_context(|| format!("{values} was accepted"))?;
        ensure!(refusal.to_string().contains(advice), refusal);
        Ok(())
    }

    pub(super) fn pod(&self, ordinal: usize) -> String {
        format!("{}-{ordinal}", self.full_name)
    }

    /// The address for clients.
    pub(super) fn service(&self) -> Result<SocketAddr> {
        let name = &self.full_name;
        let get = format!("get service {name} --output jsonpath={{.spec.clusterIP}}");
        Ok(SocketAddr::new(kubectl(&get)?.parse()?, 2181))
    }

    /// The addresses of the pods, by ordinal.
    pub(super) fn servers(&self) -> Result<Vec<SocketAddr>> {
        let selector = format!("app.kubernetes.io/instance={}", self.name);
        let get = format!("get pods --selector {selector} --output jsonpath={{..status.podIP}}");
        let address = |ip: &str| Ok(SocketAddr::new(ip.parse()?, 2181));
        kubectl(&get)?.split_whitespace().map(address).collect()
    }

    /// Waits until there are exactly this many pods, which all serve as voters.
    pub(super) fn await_voters(&self, count: usize) -> Result<()> {
        ROLLOUT_WAIT.until_ok(&format!("{count} servers vote"), || {
            let servers = self.servers()?;
            ensure!(servers.len() == count, "the pods are {servers:?}");
            servers.into_iter().try_for_each(|server| {
                let status = status(server)?;
                let serves = status["role"] == "leader" || status["role"] == "follower";
                ensure!(serves && voters(&status) == count, "{status}");
                Ok(())
            })
        })
    }

    /// The ordinal of the leader's pod.
    pub(super) fn leader(&self) -> Result<usize> {
        let leads = |server: &SocketAddr| status(*server).is_ok_and(|it| it["role"] == "leader");
        let leader = || Ok(self.servers()?.iter().position(leads));
        ROLLOUT_WAIT.until_some("a server leads", leader)
    }

    /// Runs `roo` in a pod.
    pub(super) fn roo(&self, ordinal: usize, arguments: &str) -> Result<String> {
        let pod = self.pod(ordinal);
        kubectl(&format!("exec {pod} -c rookeeper -- roo {arguments}"))
    }
}

pub(super) fn status(server: SocketAddr) -> Result<Value> {
    Ok(serde_json::from_str(&four_letter_word(server, "peer")?)?)
}

/// The number of voters in the ensemble in force, according to a server's status.
pub(super) fn voters(status: &Value) -> usize {
    let list = status["ensemble"]["servers"].as_str().unwrap_or_default();
    list.matches(":participant").count()
}
