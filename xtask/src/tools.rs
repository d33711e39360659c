//! Programs that some steps of `cargo xtask ci` and parts of a release need, and that may not be installed.

use std::fs;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use anyhow::Result;

use crate::release::text;
use crate::{root, run};

/// A program and how to install it.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Tool {
    pub(crate) name: &'static str,
    /// A command that only succeeds if the program is installed.
    check: &'static [&'static str],
    /// Debian packages, or another command that installs it.
    source: Source,
}

#[derive(Debug, PartialEq, Eq)]
enum Source {
    Debian(&'static str),
    Other(&'static str),
}

pub(crate) static RUSTFMT: Tool = Tool {
    name: "rustfmt",
    check: &["cargo", "fmt", "--version"],
    source: Source::Other("rustup component add rustfmt"),
};
pub(crate) static CLIPPY: Tool = Tool {
    name: "clippy",
    check: &["cargo", "clippy", "--version"],
    source: Source::Other("rustup component add clippy"),
};
pub(crate) static JAVA: Tool = Tool {
    name: "Java",
    check: &["javac", "-version"],
    source: Source::Debian("default-jdk-headless"),
};
pub(crate) static MAVEN: Tool = Tool {
    name: "Maven",
    check: &["mvn", "--version"],
    source: Source::Debian("maven"),
};
pub(crate) static PYTHON: Tool = Tool {
    name: "Python 3",
    check: &["python3", "-c", "import ensurepip, venv"],
    source: Source::Debian("python3-venv"),
};
pub(crate) static GO: Tool = Tool {
    name: "Go",
    check: &["go", "version"],
    source: Source::Debian("golang-go"),
};
pub(crate) static NODE: Tool = Tool {
    name: "Node.js",
    check: &["npm", "--version"],
    source: Source::Debian("nodejs npm"),
};
pub(crate) static CHROMIUM: Tool = Tool {
    name: "Chromium",
    check: &["chromium", "--version"],
    source: Source::Debian("chromium fonts-dejavu-core"),
};
pub(crate) static C_CLIENT: Tool = Tool {
    name: "ZooKeeper's C client",
    check: &[
        "cc",
        "-fsyntax-only",
        "-include",
        "zookeeper/zookeeper.h",
        "-x",
        "c",
        "/dev/null",
    ],
    source: Source::Debian("libzookeeper-mt-dev"),
};
/// For building and running the tests of ZooKeeper's C client.
pub(crate) static C_TEST_TOOLS: Tool = Tool {
    name: "CppUnit and Autotools",
    check: &[
        "sh",
        "-c",
        "pkg-config cppunit openssl libsasl2 && ls /usr/lib/*/sasl2/libdigestmd5.so && \
         which g++ make autoreconf automake libtoolize ps",
    ],
    source: Source::Debian(
        "g++ make autoconf automake libtool pkg-config procps libcppunit-dev libssl-dev \
         libsasl2-dev libsasl2-modules",
    ),
};
pub(crate) static OPENSSL: Tool = Tool {
    name: "openssl",
    check: &["openssl", "version"],
    source: Source::Debian("openssl"),
};
pub(crate) static CXX: Tool = Tool {
    name: "a C++ compiler",
    check: &["c++", "--version"],
    source: Source::Debian("g++"),
};
pub(crate) static CURL: Tool = Tool {
    name: "curl",
    check: &["curl", "--version"],
    source: Source::Debian("curl"),
};
pub(crate) static IPROUTE: Tool = Tool {
    name: "iproute2",
    check: &["tc", "-V"],
    source: Source::Debian("iproute2"),
};
pub(crate) static FUSE: Tool = Tool {
    name: "libfuse 3",
    check: &["test", "-e", "/usr/include/fuse3/fuse.h"],
    source: Source::Debian("libfuse3-dev"),
};
pub(crate) static PROMETHEUS: Tool = Tool {
    name: "Prometheus",
    check: &["promtool", "--version"],
    source: Source::Debian("prometheus"),
};
pub(crate) static KERBEROS: Tool = Tool {
    name: "Kerberos",
    check: &[
        "/usr/bin/python3",
        "-c",
        "import kerberos, os; [os.stat(f'/usr/{p}') for p in ('sbin/krb5kdc', 'sbin/kadmin.local', 'bin/kinit')]",
    ],
    source: Source::Debian("krb5-kdc krb5-admin-server krb5-user python3-kerberos"),
};
pub(crate) static MINIO: Tool = Tool {
    name: "MinIO",
    check: &["minio", "--version"],
    source: Source::Other(
        "micromamba create -p ~/minio -c conda-forge minio-server && PATH=$PATH:~/minio/bin",
    ),
};
pub(crate) static HELM: Tool = Tool {
    name: "Helm",
    check: &["helm", "version"],
    source: Source::Other(
        "micromamba create -p ~/helm -c conda-forge kubernetes-helm && PATH=$PATH:~/helm/bin",
    ),
};
/// A program rather than a dependency, because it would add about a hundred crates and a licence
/// that the product doesn't accept.
pub(crate) static MDBOOK: Tool = Tool {
    name: "mdBook",
    check: &["mdbook", "--version"],
    source: Source::Other("cargo install --locked mdbook"),
};
pub(crate) static PACKAGING: Tool = Tool {
    name: "Debian's packaging (as root)",
    check: &[
        "sh",
        "-c",
        "[ $(id -u) = 0 ] && command -v dh && command -v mmdebstrap && command -v systemd-nspawn",
    ],
    source: Source::Debian("debhelper mmdebstrap systemd-container"),
};
pub(crate) static DEBHELPER: Tool = Tool {
    name: "debhelper",
    check: &["sh", "-c", "command -v dh"],
    source: Source::Debian("debhelper"),
};
pub(crate) static LINTIAN: Tool = Tool {
    name: "lintian",
    check: &["lintian", "--version"],
    source: Source::Debian("lintian"),
};
pub(crate) static BUILDAH: Tool = Tool {
    name: "buildah",
    check: &["buildah", "--version"],
    source: Source::Debian("buildah ca-certificates"),
};
pub(crate) static CLICKHOUSE: Tool = Tool {
    name: "ClickHouse",
    check: &["which", "clickhouse-server"],
    source: Source::Debian("clickhouse-server"),
};
pub(crate) static CONTAINERS: Tool = Tool {
    name: "Podman (as root)",
    check: &[
        "sh",
        "-c",
        "[ $(id -u) = 0 ] && for it in podman runc catatonit mmdebstrap; do command -v $it || exit; done",
    ],
    source: Source::Debian("podman runc catatonit mmdebstrap"),
};
pub(crate) static ACTIONLINT: Tool = Tool {
    name: "actionlint",
    check: &["actionlint", "-version"],
    source: Source::Other(
        "micromamba create -p ~/actionlint -c conda-forge actionlint && PATH=$PATH:~/actionlint/bin",
    ),
};
/// `CROSS_RUSTC` names another compiler that has them.
pub(crate) static CROSS_LIBRARIES: Tool = Tool {
    name: "Rust's other targets",
    check: &[
        "sh",
        "-c",
        HAS_TARGETS,
        "sh",
        "aarch64-apple-darwin",
        "x86_64-pc-windows-msvc",
    ],
    source: Source::Other("rustup target add aarch64-apple-darwin x86_64-pc-windows-msvc"),
};
pub(crate) static ARM_LIBRARY: Tool = Tool {
    name: "Rust for ARM",
    check: &["sh", "-c", HAS_TARGETS, "sh", "aarch64-unknown-linux-gnu"],
    source: Source::Other("rustup target add aarch64-unknown-linux-gnu"),
};
pub(crate) static ARM_COMPILER: Tool = Tool {
    name: "GCC and QEMU for ARM",
    check: &[
        "sh",
        "-c",
        "command -v aarch64-linux-gnu-gcc && command -v qemu-aarch64",
    ],
    source: Source::Debian("gcc-aarch64-linux-gnu libc6-dev-arm64-cross qemu-user"),
};

/// A script that succeeds if Rust's standard library is installed for the targets in its arguments.
const HAS_TARGETS: &str = r#"for target; do
    [ -d "$("${CROSS_RUSTC:-rustc}" --print target-libdir --target "$target")" ] || exit 1
done"#;

impl Tool {
    /// Whether the program is installed.
    pub(crate) fn is_installed(&self) -> bool {
        let [program, arguments @ ..] = self.check else {
            return false;
        };
        Command::new(program)
            .args(arguments)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .status()
            .is_ok_and(|status| status.success())
    }
}

/// Debian's packages for these tools, separated by spaces.
pub(crate) fn debian_packages(tools: &[&Tool]) -> String {
    let packages = tools.iter().filter_map(|tool| match tool.source {
        Source::Debian(packages) => Some(packages),
        Source::Other(_) => None,
    });
    packages.collect::<Vec<_>>().join(" ")
}

/// The commands that install these programs, one per line.
pub(crate) fn how_to_install(tools: &[&Tool]) -> String {
    let mut commands: Vec<String> = Vec::new();
    for tool in tools {
        if let Source::Other(command) = tool.source {
            commands.push(format!("  {command}\n"));
        }
    }
    let packages = debian_packages(tools);
    if !packages.is_empty() {
        commands.push(format!(
            "  apt-get install --no-install-recommends {packages}    (on Debian)\n"
        ));
    }
    commands.concat()
}

/// Installs these programs, on Debian and as root.
pub(crate) fn install(tools: &[&Tool]) -> Result<()> {
    let packages = debian_packages(tools);
    if !packages.is_empty() {
        let install = "apt-get update && apt-get install --yes --no-install-recommends";
        let quiet = [("DEBIAN_FRONTEND", "noninteractive")];
        run("sh", &["-c", &format!("{install} {packages}")], &quiet)?;
    }
    for tool in tools {
        if let Source::Other(command) = tool.source {
            run("sh", &["-c", command], &[])?;
        }
    }
    Ok(())
}

/// The path of a Python that has these packages. They're installed once, in `target/tools/NAME`.
pub(crate) fn python_with(name: &str, packages: &[&str]) -> Result<String> {
    let dir = root().join("target/tools").join(name);
    let python = text(&dir.join("bin/python"))?.to_owned();
    if !dir.join("complete").exists() {
        run("python3", &["-m", "venv", text(&dir)?], &[])?;
        let install = ["-m", "pip", "install", "--quiet"];
        run(&python, &[&install[..], packages].concat(), &[])?;
        fs::write(dir.join("complete"), "")?;
    }
    Ok(python)
}

/// The directory with the programs of an npm package, given as `NAME@VERSION`. It's installed once,
/// in `target/tools`.
pub(crate) fn npm_programs(package: &str) -> Result<PathBuf> {
    let dir = root().join("target/tools").join(package);
    if !dir.join("complete").exists() {
        let install = ["install", package, "--prefix", text(&dir)?];
        let quiet = [
            "--no-package-lock",
            "--no-audit",
            "--no-fund",
            "--loglevel=error",
        ];
        run("npm", &[install, quiet].concat(), &[])?;
        fs::write(dir.join("complete"), "")?;
    }
    Ok(dir.join("node_modules/.bin"))
}
