//! `e2e chart`: tests the Helm chart without a cluster. The servers of a running ensemble get a
//! shared secret, and change to TLS and back, with the configurations that the chart has for each
//! step. They restart as Kubernetes restarts the pods of a StatefulSet: from the last to the first,
//! each when the one before is ready.

mod degraded;
mod restore;
mod values;

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use roo_testkit::cluster::{Cluster, Member};
use roo_testkit::servers::{free_ports, output_of, roo_binary, root};

use crate::certificates::{always, authority};
use crate::peer_tls::refuse_plaintext;
use crate::scenario::{Scenario, USUAL_LOAD, in_work_dir, step};

const CHART: &str = "packaging/chart/rookeeper";
/// A node that a restored ensemble must have.
const KEPT: &str = "/kept";
/// The steps in the book, and the way back.
const STEPS: &[&str] = &[
    "generatePeerSecret=true",
    "tls.secret=x,tls.betweenServers=accept",
    "tls.secret=x,tls.betweenServers=use",
    REQUIRED,
    "tls.secret=x,tls.betweenServers=use",
    "tls.secret=x,tls.betweenServers=accept",
    "tls.secret=",
];
const REQUIRED: &str = "tls.secret=x,tls.betweenServers=require,generatePeerSecret=true";

/// Runs the test.
pub(crate) fn run() -> Result<()> {
    in_work_dir("chart", |dir| {
        Scenario::new().stopped().run_in(dir, |ensemble| {
            let pods = Pods::prepare(&ensemble.cluster, dir)?;
            step("values", || values::run(dir, &pods))?;
            step("upgrades with broken pods", || degraded::run(dir))?;
            let configuration = render("generatePeerSecret=false")?;
            for member in &mut ensemble.cluster.members {
                member.create_data_dir()?;
                pods.configure(member, &configuration)?;
                member.restart()?;
            }
            ensemble.open(0)?.create(KEPT, b"")?;
            ensemble.under_load(USUAL_LOAD, |it, _| {
                let mut roll_out =
                    |values| step(values, || roll_out(&mut it.cluster, &pods, values));
                STEPS.iter().try_for_each(|values| roll_out(values))
            })
        })?;
        step("restore", || {
            restore::run(&dir.join("restored"), &dir.join("hosts/1"))
        })
    })
}

fn roll_out(cluster: &mut Cluster, pods: &Pods, values: &str) -> Result<()> {
    let configuration = render(values)?;
    for member in cluster.members.iter_mut().rev() {
        member.stop()?;
        pods.configure(member, &configuration)?;
        member.restart()?;
        member.server()?.await_service()?;
    }
    if values == REQUIRED {
        refuse_plaintext(cluster)?;
        let objects = template("tls.secret=x")?;
        let configuration_of_pods = self::configuration(&objects)?;
        ensure!(
            !configuration_of_pods.contains("2181") && !objects.contains("kind: Secret"),
            "{objects}"
        );
        let (_, client) = objects
            .split_once("client.cfg: |")
            .context("no client.cfg")?;
        let client = pods.with_own_files(client.split("---").next().unwrap_or_default());
        let file = pods.secrets.join("client.cfg");
        fs::write(
            &file,
            client.replace("localhost:2281", &pods.tls_address(0)),
        )?;
        output_of(
            Command::new(roo_binary())
                .args(["ping", "--timeout=60s"])
                .env("ROO_CLIENT_CONFIGURATION", file),
        )?;
    }
    Ok(())
}

/// The zoo.cfg in the chart with these values.
fn render(values: &str) -> Result<String> {
    configuration(&template(values)?)
}

/// The objects in the chart with these values.
fn template(values: &str) -> Result<String> {
    helm(&[CHART, "--set", values])
}

fn helm(arguments: &[&str]) -> Result<String> {
    let output = Command::new("helm")
        .args(["template", "--namespace=default", "zk"])
        .args(arguments)
        .current_dir(root())
        .output()
        .context("start helm")?;
    let errors = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "helm template: {errors}");
    Ok(String::from_utf8(output.stdout)?)
}

/// The zoo.cfg in these objects.
fn configuration(objects: &str) -> Result<String> {
    let (_, file) = objects.split_once("zoo.cfg: |\n").context("no zoo.cfg")?;
    Ok(file
        .lines()
        .map_while(|line| Some(line.strip_prefix("    ")?.to_owned() + "\n"))
        .collect())
}

/// What differs between servers in pods and on one machine.
struct Pods {
    /// The directory with the files of the secrets.
    secrets: PathBuf,
    /// The lines of the server list, without and with the port for clients.
    list: Vec<[String; 2]>,
    /// For each server, the ports for clients with TLS and for Prometheus.
    ports: Vec<u16>,
}

impl Pods {
    fn prepare(cluster: &Cluster, dir: &Path) -> Result<Self> {
        let line = |member: &Member| [member.line(member.role), member.full_line(member.role)];
        let secrets = dir.join("secrets");
        let authority = authority("CN=Chart CA")?;
        let hosts = [
            "localhost",
            "127.0.0.1",
            "*.keeper-headless.default.svc.cluster.local",
        ];
        let server = authority.server(&hosts, always())?;
        for (volume, name, text) in [
            ("tls", "tls.crt", server.certificates),
            ("tls", "tls.key", server.key),
            ("tls", "ca.crt", authority.certificate().to_owned()),
            ("ca", "ca.crt", authority.certificate().to_owned()),
            // As long as the token of a service account.
            ("secret", "secret", "token.".repeat(200)),
        ] {
            let file = secrets.join(volume).join(name);
            fs::create_dir_all(secrets.join(volume))?;
            fs::write(&file, text)?;
            fs::set_permissions(file, fs::Permissions::from_mode(0o440))?;
        }
        Ok(Self {
            secrets,
            list: cluster.members.iter().map(line).collect(),
            ports: free_ports(2 * cluster.size())?,
        })
    }

    /// Replaces the paths of the secrets in a pod.
    fn with_own_files(&self, text: &str) -> String {
        text.replace("/etc/roo", &self.secrets.to_string_lossy())
    }

    /// Where the server in this pod accepts clients with TLS.
    fn tls_address(&self, pod: usize) -> String {
        format!("127.0.0.1:{}", self.ports[2 * pod])
    }

    /// Writes the configuration for this server, with its own addresses and files.
    fn configure(&self, member: &Member, configuration: &str) -> Result<()> {
        let own = usize::from(member.id - 1);
        let [tls, prometheus] = [self.ports[2 * own], self.ports[2 * own + 1]];
        let mut text = String::from("admin.enableServer=false\n");
        if !configuration.contains(";2181") {
            // For this test's own clients.
            text.push_str(&format!("clientPort={}\n", member.address().port()));
        }
        let mut list = self.list.iter();
        for line in configuration.lines() {
            let (key, value) = line.split_once('=').unwrap_or((line, ""));
            let line = match (key, value) {
                (key, _) if key.starts_with("server.") => {
                    let [without, with] = list.next().context("more servers than pods")?;
                    let has_port = value.ends_with(";2181");
                    (if has_port { with } else { without }).clone()
                }
                ("dataDir", _) => format!("dataDir={}", member.data_dir().display()),
                // For the checks at the end.
                ("4lw.commands.whitelist", _) => format!("{line},dump,hash"),
                ("secureClientPort", _) => format!("secureClientPort={tls}"),
                ("metricsProvider.httpPort", _) => format!("{key}={prometheus}"),
                _ => self.with_own_files(line),
            };
            text.push_str(&(line + "\n"));
        }
        Ok(fs::write(member.config_file(), text)?)
    }
}
