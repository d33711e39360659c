//! The steps of `cargo xtask ci`: what each one runs, what it needs, and when it may run.

use anyhow::Result;

use crate::build::{self, Features};
use crate::tools::{
    ACTIONLINT, BUILDAH, C_CLIENT, CHROMIUM, CLIPPY, CROSS_LIBRARIES, CURL, GO, HELM, IPROUTE,
    JAVA, KERBEROS, MAVEN, MDBOOK, MINIO, NODE, OPENSSL, PACKAGING, PROMETHEUS, PYTHON, RUSTFMT,
    Tool,
};
use crate::{book, cross, release, tidy};

/// How much of a step to run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Size {
    Short,
    Full,
}

impl Size {
    /// Whether a part of a step that uses these programs runs.
    fn can_use(self, tools: &[&Tool]) -> bool {
        let can_use = |tool: &&Tool| self == Self::Full && tool.is_installed();
        tools.iter().all(can_use)
    }

    /// The short run shares its dependencies with `cargo test`; the full run tests what packages contain.
    const fn features(self) -> Features {
        match self {
            Self::Short => Features::Default,
            Self::Full => Features::Full,
        }
    }
}

/// When a step runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Group {
    /// First, since the other steps use what it builds.
    Build,
    /// Keeps the CPU busy. These steps run one at a time and at the lowest priority, in the time
    /// that the parallel ones spend waiting. Once those have ended, two run at a time.
    Background,
    /// Mostly waits for servers, so several of these steps run side by side.
    Parallel,
    /// Depends on time, so it runs last, with nothing beside it.
    Exclusive,
}

pub(super) struct Step {
    pub(super) name: &'static str,
    pub(super) group: Group,
    /// Whether it's too long for the short run, or only concerns the full one.
    only_full: bool,
    /// If one of these is missing, the step is skipped.
    pub(super) needs: &'static [&'static Tool],
    /// If one of these is missing, a part of the step is skipped. The short run always skips it.
    pub(super) uses: &'static [&'static Tool],
    pub(super) run: fn(Size) -> Result<()>,
}

const fn step(
    name: &'static str,
    needs: &'static [&'static Tool],
    run: fn(Size) -> Result<()>,
) -> Step {
    Step {
        name,
        group: Group::Parallel,
        only_full: false,
        needs,
        uses: &[],
        run,
    }
}

impl Step {
    /// Whether it's part of the short run, which needs nothing but Rust and a C compiler.
    pub(super) fn is_short(&self) -> bool {
        let is_rust = |tool: &&Tool| [&RUSTFMT, &CLIPPY].contains(tool);
        !self.only_full && self.needs.iter().all(is_rust)
    }

    /// Whether it runs on this system unless it's named. Most steps with real servers need Linux, for
    /// example to inject faults.
    pub(super) fn is_supported(&self) -> bool {
        let is_portable = matches!(self.group, Group::Build | Group::Background);
        cfg!(target_os = "linux") || is_portable || self.name == "tests"
    }

    const fn only_full(self) -> Self {
        Self {
            only_full: true,
            ..self
        }
    }

    const fn group(self, group: Group) -> Self {
        Self { group, ..self }
    }

    const fn uses(self, uses: &'static [&'static Tool]) -> Self {
        Self { uses, ..self }
    }
}

/// Apache ZooKeeper itself, from Maven Central.
const APACHE: &[&Tool] = &[&JAVA, &MAVEN];
const APACHE_AND_PYTHON: &[&Tool] = &[&JAVA, &MAVEN, &PYTHON];
/// The model checker is a Java program in a Python package.
const TLC: &[&Tool] = &[&JAVA, &PYTHON];

/// The steps of a group start in this order. Long ones come first, so that none is left running by
/// itself at the end.
pub(super) static STEPS: &[Step] = &[
    step("build", &[], |size| {
        cargo("build", size.features(), &["--all-targets"], &[])
    })
    .group(Group::Build),
    // `cargo test` must have checked its build before a background step locks `target/debug`.
    step("simulation", &[], simulation).group(Group::Background),
    step("specification", TLC, |_| specification()).group(Group::Background),
    step("format", &[&RUSTFMT], |_| {
        crate::run("cargo", &["fmt", "--all", "--check"], &[])
    })
    .group(Group::Background),
    step("tidy", &[], |_| tidy::run()).group(Group::Background),
    step("workflows", &[&ACTIONLINT], |_| {
        crate::run("actionlint", &[], &[])
    })
    .group(Group::Background),
    step("crates", &[], |_| release::crates::package())
        .group(Group::Background)
        .only_full(),
    step("lints", &[&CLIPPY], |size| {
        let strict = ["--all-targets", "--", "--deny", "warnings"];
        cargo("clippy", size.features(), &strict, &[])
    })
    .group(Group::Background),
    step("docs", &[], |size| {
        let strict = [("RUSTDOCFLAGS", "--deny warnings")];
        cargo("doc", size.features(), &["--no-deps"], &strict)?;
        // The list depends on the features, and on the version of rustdoc.
        match size {
            Size::Short => Ok(()),
            Size::Full => crate::public_api::check(),
        }
    })
    .group(Group::Background),
    // The other steps of the full run have all features, but `cargo run` has none.
    step("no features", &[&CLIPPY], |_| {
        let strict = ["--bin", "roo", "--", "--deny", "warnings"];
        cargo("clippy", Features::Default, &strict, &[])
    })
    .group(Group::Background)
    .only_full(),
    step("platforms", &[&CROSS_LIBRARIES], |_| cross::check()).group(Group::Background),
    step("tests", &[], tests),
    step("book", &[], book_examples).uses(&[
        &JAVA, &MAVEN, &PYTHON, &GO, &NODE, &C_CLIENT, &OPENSSL, &CURL,
    ]),
    step("clients", &[], clients).uses(&[&JAVA, &MAVEN, &PYTHON, &GO, &NODE, &C_CLIENT]),
    step("mixed", APACHE, mixed),
    step("api", &[&PYTHON, &GO], |_| interop("api", &["--seed", "1"])),
    step("chaos", &[], |size| {
        let minutes = if size == Size::Short { "0.5" } else { "2" };
        interop("chaos", &["--minutes", minutes, "--seed", "1"])
    }),
    step("disk faults", &[], |_| {
        interop("disk-faults", &["--sample"])
    }),
    step("chaos trace", TLC, |_| {
        interop("chaos", &["--trace", "--minutes", "0.3", "--seed", "2"])
    }),
    step("package", &[&PACKAGING], |_| {
        release::life_cycle::run(&build::program("debug", "roo"))
    }),
    step("image", &[&BUILDAH, &crate::tools::NETCAT], |_| {
        release::test_image(&build::program("debug", "roo"))
    }),
    // The rounds are short enough for each configuration to have one.
    step("differential", APACHE, |_| {
        interop(
            "diff",
            &["--ops", "11000", "--round", "1000", "--seed", "1"],
        )
    }),
    step("ensembles", APACHE, |_| {
        let servers = ["--ensemble", "3", "--ours", "3"];
        let length = ["--ops", "2000", "--round", "250", "--seed", "1"];
        interop("diff", &[&length[..], &servers[..]].concat())
    }),
    step("versions", APACHE, |_| interop("versions", &[])),
    step("console", &[&NODE, &CHROMIUM], |_| interop("console", &[])),
    // It needs user namespaces, which some systems forbid.
    step("hosts", &[&JAVA, &MAVEN, &PYTHON, &IPROUTE], |_| {
        interop("hosts", &[])
    })
    .only_full(),
    step("kafka", APACHE, |_| interop("kafka", &[])),
    step("recipes", APACHE_AND_PYTHON, |_| interop("recipes", &[])),
    step("directories", APACHE, |_| interop("exchange", &[])),
    step("clickhouse", APACHE_AND_PYTHON, |_| {
        interop("clickhouse", &[])
    }),
    step("libraries", APACHE, |_| interop("libraries", &[])),
    step("wrong ensembles", &[], |_| interop("ensemble-errors", &[])),
    step("monitoring", &[&PROMETHEUS], |_| interop("monitoring", &[])),
    step("kerberos", &[&JAVA, &MAVEN, &PYTHON, &KERBEROS], |_| {
        interop("kerberos", &[])
    }),
    step("stores", &[&JAVA, &OPENSSL], |_| interop("stores", &[])),
    step("quorums", &[], |_| interop("quorums", &[])),
    step("reconfig", &[], |_| interop("reconfig", &[])),
    step("peer TLS", &[], |_| interop("peer-tls", &[])),
    step("chart", &[&HELM], |_| interop("chart", &[])),
    step("logins", APACHE_AND_PYTHON, |_| interop("logins", &[])),
    step("reads", &[], |_| interop("reads", &["--rounds", "20"])),
    step("words", &[&PYTHON], |_| interop("ops", &[])),
    step("website", &[&MDBOOK], |_| book::build()),
    // The thread that saves backups has the lowest priority, so other steps would starve it.
    step("backup", &[&MINIO], |_| crate::interop(&["backup"])).group(Group::Exclusive),
    // On a busy machine, a server may release its clients because an election takes too long.
    step(
        "leader changes",
        &[&JAVA, &MAVEN, &PYTHON, &GO, &C_CLIENT],
        |_| {
            let changes = ["--transfers", "6", "--kills", "2", "--seed", "1"];
            interop("leader-changes", &changes)
        },
    )
    .group(Group::Exclusive),
    step("abuse", &[], |_| interop("abuse", &[]))
        .group(Group::Exclusive)
        .only_full(),
];

/// Runs a command of Cargo on the whole workspace.
fn cargo(
    command: &str,
    features: Features,
    arguments: &[&str],
    variables: &[(&str, &str)],
) -> Result<()> {
    let call = [&[command], features.arguments(), arguments].concat();
    crate::run("cargo", &call, variables)
}

fn interop(kind: &str, arguments: &[&str]) -> Result<()> {
    build::run_built("interop", &[&[kind], arguments].concat(), &[])
}

fn tests(size: Size) -> Result<()> {
    // Most of the time, a test waits for a server.
    let cores = std::thread::available_parallelism()?.get();
    let threads = format!("--test-threads={}", cores + 2);
    let arguments = ["--no-fail-fast", "--", &threads];
    let roo = build::program("debug", "roo").display().to_string();
    cargo(
        "test",
        size.features(),
        &arguments,
        &[("ROOKEEPER_BIN", &roo)],
    )
}

fn simulation(size: Size) -> Result<()> {
    let seeds = if size == Size::Short { "300" } else { "1500" };
    crate::sim(&["--seed", "1", "--seeds", seeds])?;
    crate::sim(&["--recipes", "--seed", "1", "--seeds", "60"])?;
    crate::sim(&["--slow", "--seed", "1", "--seeds", "100"])?;
    crate::sim(&["--standalone", "--seed", "1", "--seeds", "100"])?;
    crate::sim(&["--forced-recovery", "--seed", "1", "--seeds", "100"])?;
    crate::sim(&["--lost-majority", "--seed", "1", "--seeds", "100"])?;
    crate::sim(&["--operator", "--seed", "1", "--seeds", "100"])?;
    crate::sim(&["--members", "--seed", "1", "--seeds", "50"])?;
    crate::sim(&["--injected-bugs", "--check"])
}

fn specification() -> Result<()> {
    interop("spec", &[])?;
    let traces = "target/interop/simulated-traces";
    crate::sim(&["--traces", traces, "--seed", "1", "--seeds", "10"])?;
    interop("spec", &["--traces", traces])
}

/// Lets servers of both kinds lead followers and observers of both kinds, and replaces Apache's
/// servers by ours and back while clients write.
fn mixed(_: Size) -> Result<()> {
    interop("mixed", &["--kinds", "jjrrojo", "--only", "syncs"])?;
    interop("mixed", &["--kinds", "jrr", "--only", "tls"])?;
    interop("mixed", &["--kinds", "jrr", "--only", "ports"])?;
    interop(
        "mixed",
        &[
            "--kinds",
            "jrr",
            "--only",
            "operations",
            "--release",
            "3.9.5",
        ],
    )?;
    interop("mixed", &["--kinds", "rrr", "--only", "replacement"])
}

/// Tests the clients whose languages are installed, with a RooKeeper ensemble and, if possible, with
/// Apache ZooKeeper.
fn clients(size: Size) -> Result<()> {
    let needs: &[(&str, &[&Tool])] = &[
        ("java", APACHE),
        ("curator", APACHE),
        ("kazoo", &[&PYTHON]),
        ("c", &[&C_CLIENT]),
        ("go", &[&GO]),
        ("node", &[&NODE]),
        ("rust", &[]),
        ("roo", &[]),
        ("shell", APACHE),
    ];
    let usable = needs.iter().filter(|(_, tools)| size.can_use(tools));
    let names: Vec<&str> = usable.map(|(name, _)| *name).collect();
    let server = if size.can_use(APACHE) {
        "all"
    } else {
        "ensemble"
    };
    interop("clients", &["--server", server, "--only", &names.join(",")])?;
    let speak_tls = |name: &&str| ["java", "curator", "kazoo", "go"].contains(name);
    let names: Vec<&str> = names.into_iter().filter(speak_tls).collect();
    if names.is_empty() {
        return Ok(());
    }
    interop("clients", &["--server", "tls", "--only", &names.join(",")])
}

/// Tests every page except those that need a missing program.
fn book_examples(size: Size) -> Result<()> {
    let programs: &[(&str, &[&Tool])] = &[
        ("zkCli.sh", APACHE),
        ("zkServer.sh", APACHE),
        ("mvn", APACHE),
        ("python3", &[&PYTHON]),
        ("go", &[&GO]),
        ("node", &[&NODE]),
        ("npm", &[&NODE]),
        ("cc", &[&C_CLIENT]),
        ("openssl", &[&OPENSSL]),
        ("curl", &[&CURL]),
    ];
    let missing = programs.iter().filter(|(_, tools)| !size.can_use(tools));
    let names: Vec<&str> = missing.map(|(name, _)| *name).collect();
    if names.is_empty() {
        return interop("book", &[]);
    }
    interop("book", &["--without", &names.join(",")])
}
