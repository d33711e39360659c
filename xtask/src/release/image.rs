//! The container image: one that can replace the official image, and a minimal variant.

use std::env::consts::ARCH;
use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};

use super::{Release, VERSION, platform, text};
use crate::{output, root};

/// The architectures of a published image.
const ARCHITECTURES: [&str; 2] = ["x86_64", "aarch64"];

/// The stages of the Dockerfile, and the suffixes of their tags and files.
pub(super) const VARIANTS: [(&str, &str); 2] = [("full", ""), ("minimal", "-minimal")];

/// The official image's directory of scripts.
const SCRIPTS: &str = "apache-zookeeper-3.10.0-bin/bin";

/// Files that the C library and other programs look for.
const SYSTEM: [(&str, &str); 3] = [
    (
        "etc/passwd",
        "root:x:0:0:root:/:\nzookeeper:x:1000:1000:zookeeper:/data:\n",
    ),
    ("etc/group", "root:x:0:\nzookeeper:x:1000:\n"),
    ("etc/nsswitch.conf", "hosts: files dns\n"),
];

/// Debian's copy of the authorities that browsers trust, one file each.
const AUTHORITIES: &str = "/usr/share/ca-certificates/mozilla";

/// Lays out the files that the Dockerfile copies into the image.
pub(super) fn lay_out(release: &Release) -> Result<()> {
    let dir = release.work.join("image");
    let files = dir.join("root");
    for part in ["etc/ssl/certs", "usr/bin", "usr/share/doc/rookeeper"] {
        fs::create_dir_all(files.join(part))?;
    }
    fs::create_dir_all(dir.join("empty"))?;
    fs::copy(&release.program, files.join("usr/bin/roo"))?;
    let (full, minimal) = (dir.join("full"), dir.join("minimal"));
    fs::create_dir_all(minimal.join("etc"))?;
    fs::create_dir_all(minimal.join("usr/bin"))?;
    // The program of a release has none, but a debug build does.
    copy_libraries(&release.program, &minimal)?;
    fs::create_dir_all(full.join(SCRIPTS))?;
    symlink("/conf", full.join(SCRIPTS).with_file_name("conf"))?;
    symlink("/logs", full.join(SCRIPTS).with_file_name("logs"))?;
    fs::copy(
        root().join("packaging/docker-entrypoint.sh"),
        full.join("docker-entrypoint.sh"),
    )?;
    for script in fs::read_dir(root().join("packaging/bin"))? {
        let script = script?;
        fs::copy(script.path(), full.join(SCRIPTS).join(script.file_name()))?;
    }
    for name in ["zkCli.sh", "zkServer.sh"] {
        symlink("roo", minimal.join("usr/bin").join(name))?;
    }
    for (name, content) in SYSTEM {
        fs::write(minimal.join(name), content)?;
    }
    let authorities = authorities(Path::new(AUTHORITIES))?;
    fs::write(files.join("etc/ssl/certs/ca-certificates.crt"), authorities)?;
    for name in ["LICENSE", "third-party.txt", "sbom.cdx.json"] {
        let copy = files.join("usr/share/doc/rookeeper").join(name);
        fs::copy(release.common().join(name), copy)?;
    }
    // Whatever the umask is, the container's user must be able to read them.
    crate::run("chmod", &["-R", "u=rwX,go=rX", text(&dir)?], &[])
}

fn copy_libraries(program: &Path, root: &Path) -> Result<()> {
    for library in platform::shared_libraries(program)? {
        let copy = root.join(library.trim_start_matches('/'));
        fs::create_dir_all(copy.with_file_name(""))?;
        fs::copy(&library, copy)?;
    }
    Ok(())
}

/// Builds the images without a registry: a few programs of this machine stand in for Debian's image.
pub(super) fn build_for_test(release: &Release) -> Result<()> {
    let system = release.work.join("system");
    fs::create_dir_all(system.join("bin"))?;
    copy_libraries(&release.program, &system)?;
    for name in [
        "sh", "bash", "nc", "id", "chown", "setpriv", "dirname", "readlink",
    ] {
        let program = Path::new("/bin").join(name);
        fs::copy(&program, system.join("bin").join(name))?;
        copy_libraries(&program, &system)?;
    }
    let buildah = Buildah(&release.work);
    let container = buildah.output(&["from", "scratch"])?;
    buildah.output(&["copy", &container, text(&system)?, "/"])?;
    buildah.output(&["commit", "--rm", &container, "localhost/stand-in"])?;
    build_with(release, &["--build-arg=SYSTEM=localhost/stand-in"])
}

/// The image among the files of a release, as buildah names it.
pub(super) fn archive(dir: &Path, architecture: &str, suffix: &str) -> String {
    let file = dir.join(format!(
        "rookeeper-{VERSION}-{architecture}-image{suffix}.tar"
    ));
    format!("docker-archive:{}", file.display())
}

/// Builds the images as archives for `docker load` and `podman load`.
pub(crate) fn build(release: &Release) -> Result<()> {
    build_with(release, &[])
}

fn build_with(release: &Release, options: &[&str]) -> Result<()> {
    lay_out(release)?;
    let files = format!("files={}", text(&release.work.join("image"))?);
    let commit = output("git", &["rev-parse", "HEAD"])?;
    let time = jiff::Timestamp::from_second(release.epoch.parse()?)?;
    for (variant, suffix) in VARIANTS {
        let archive = archive(&release.out, ARCH, suffix);
        // buildah doesn't overwrite the archive of an earlier attempt.
        output("rm", &["-f", archive.trim_start_matches("docker-archive:")])?;
        let tag = format!("{archive}:rookeeper:{VERSION}{suffix}");
        Buildah(&release.work).output(
            &[
                &["build"],
                options,
                &[
                    &format!("--build-arg=VARIANT={variant}"),
                    // OCI's format has no health check.
                    "--format=docker",
                    &format!("--timestamp={}", release.epoch),
                    &format!("--build-context={files}"),
                    &format!("--label=org.opencontainers.image.revision={commit}"),
                    &format!("--label=org.opencontainers.image.created={time}"),
                    &format!("--tag={tag}"),
                    text(&root())?,
                ],
            ]
            .concat(),
        )?;
    }
    Ok(())
}

/// The name of the published image.
pub(super) fn repository(registry: &str) -> String {
    format!("{registry}/rookeeper")
}

/// Publishes the images of all architectures under one name.
pub(super) fn publish(dir: &Path, registry: &str) -> Result<()> {
    let work = dir.with_extension("images");
    if work.exists() {
        fs::remove_dir_all(&work)?;
    }
    let buildah = Buildah(&work);
    for (variant, suffix) in VARIANTS {
        buildah.output(&["manifest", "create", variant])?;
        for architecture in ARCHITECTURES {
            buildah.output(&[
                "manifest",
                "add",
                variant,
                &archive(dir, architecture, suffix),
            ])?;
        }
        for tag in [VERSION, "latest"] {
            let name = format!("docker://{}:{tag}{suffix}", repository(registry));
            buildah.output(&["manifest", "push", "--all", "--format=v2s2", variant, &name])?;
        }
    }
    Ok(())
}

/// buildah, with its images and containers in this directory instead of among the user's.
pub(super) struct Buildah<'d>(pub(super) &'d Path);

impl Buildah<'_> {
    pub(super) fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new("buildah");
        command.arg("--root").arg(self.0.join("storage"));
        command.arg("--runroot").arg(self.0.join("run"));
        // These let it work in containers, and on file systems that have no overlays.
        command.args(["--storage-driver", "vfs"]);
        command.env("BUILDAH_ISOLATION", "chroot").args(arguments);
        command
    }

    /// The output of a command, which must succeed.
    pub(super) fn output(&self, arguments: &[&str]) -> Result<String> {
        let call = arguments.join(" ");
        println!("\n$ buildah {call}");
        let output = self.command(arguments).stderr(Stdio::inherit()).output();
        let output = output.context("start buildah")?;
        ensure!(output.status.success(), "buildah {call}: {}", output.status);
        Ok(String::from_utf8(output.stdout)?.trim().to_owned())
    }
}

fn authorities(dir: &Path) -> Result<String> {
    let mut files: Vec<_> = fs::read_dir(dir)?.collect::<std::io::Result<_>>()?;
    files.sort_by_key(fs::DirEntry::file_name);
    let texts = files.iter().map(|file| fs::read_to_string(file.path()));
    let all = texts.collect::<std::io::Result<String>>()?;
    ensure!(
        all.contains("BEGIN CERTIFICATE"),
        "no certificates in {AUTHORITIES}"
    );
    Ok(all)
}
