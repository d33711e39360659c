//! `cargo xtask release`: builds everything that a release consists of, into
//! `target/release-files`: the program in an archive and in a Debian package, a container image, a
//! Helm chart, the list of its libraries, and checksums.
//!
//! The same commit gives the same files if the same compiler and packages are installed.

mod chart;
mod check;
mod debian;
mod image;
mod libraries;
pub(crate) mod life_cycle;

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};

use crate::{build, output, root};

const HELP: &str = "cargo xtask release [--program FILE] [--check | --test-package]

Build the files of a release in target/release-files. On Debian, this needs:
  apt-get install --no-install-recommends buildah ca-certificates debhelper

  --program FILE   package this program instead of building one, which takes many minutes. It must
                   be static, unless you only test the Debian package
  --check          also test them: the package in a fresh Debian, the image, and the chart
  --test-package   only build the Debian package, and test it";

/// Static, so that the program runs on every distribution, and in an image without one.
const TARGET: &str = "x86_64-unknown-linux-gnu";

/// A release in the making.
pub(crate) struct Release {
    pub(crate) version: String,
    /// The time of the commit in seconds since 1970, which all files get.
    pub(crate) epoch: String,
    pub(crate) program: PathBuf,
    /// The files for users.
    pub(crate) out: PathBuf,
    /// Files on their way into archives.
    pub(crate) work: PathBuf,
}

pub(crate) fn run(arguments: &[String]) -> Result<()> {
    let mut program = None;
    let mut is_checked = false;
    let mut only_package = false;
    let mut rest = arguments.iter();
    while let Some(argument) = rest.next() {
        match argument.as_str() {
            "--program" => program = rest.next().map(PathBuf::from),
            "--check" => is_checked = true,
            "--test-package" => only_package = true,
            _ => bail!("{HELP}"),
        }
    }
    let program = program.map_or_else(build, Ok)?;
    if only_package {
        return life_cycle::run(&program);
    }
    let headers = output("readelf", &["--program-headers", text(&program)?])?;
    ensure!(
        !headers.contains("INTERP"),
        "{} isn't static, so it wouldn't start in the image: leave out --program to build one that is",
        program.display()
    );
    let release = Release::new(&program, &root().join("target/release-files"))?;
    release.archive()?;
    debian::build(&release, &release.version, debian::SMALL)?;
    image::build(&release)?;
    chart::build(&release)?;
    release.checksums()?;
    if is_checked {
        check::run(&release)?;
    }
    println!("\n{} is complete", release.out.display());
    Ok(())
}

/// Builds the static program.
fn build() -> Result<PathBuf> {
    let object = root().join("target/static.o");
    let object = text(&object)?;
    let compile = ["-c", "-O2", "-fPIE", "packaging/static.c", "-o", object];
    crate::run("cc", &compile, &[])?;
    let home = std::env::var("CARGO_HOME").or_else(|_| {
        let home = std::env::var("HOME");
        home.map(|home| format!("{home}/.cargo"))
    })?;
    let flags = format!(
        "-C target-feature=+crt-static -C link-arg={object} --remap-path-prefix={}=rookeeper \
         --remap-path-prefix={home}=cargo",
        root().display()
    );
    crate::run(
        "cargo",
        &[build::DIST, &["--locked", "--target", TARGET]].concat(),
        // The names of functions stay, but their lines would double the size.
        &[
            ("RUSTFLAGS", &flags),
            ("CARGO_PROFILE_DIST_STRIP", "debuginfo"),
        ],
    )?;
    Ok(root().join("target").join(TARGET).join("dist/roo"))
}

impl Release {
    /// Lays out the files that several packages contain: the program, its completions and manual
    /// pages, the configuration, the scripts, and the documents.
    pub(crate) fn new(program: &Path, out: &Path) -> Result<Self> {
        let epoch = output("git", &["log", "-1", "--format=%ct"])?;
        let work = out.with_extension("work");
        for dir in [out, &work] {
            if dir.exists() {
                fs::remove_dir_all(dir)?;
            }
            fs::create_dir_all(dir)?;
        }
        let release = Self {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            epoch,
            program: fs::canonicalize(program).with_context(|| program.display().to_string())?,
            out: out.to_owned(),
            work,
        };
        release.lay_out()?;
        Ok(release)
    }

    /// The directory with the common files.
    pub(crate) fn common(&self) -> PathBuf {
        self.work.join("common")
    }

    fn lay_out(&self) -> Result<()> {
        let common = self.common();
        for dir in ["bin", "conf/monitoring", "completions", "man"] {
            fs::create_dir_all(common.join(dir))?;
        }
        fs::copy(&self.program, common.join("bin/roo"))?;
        for (from, to) in [
            ("packaging/bin", "bin"),
            ("conf", "conf"),
            ("conf/monitoring", "conf/monitoring"),
        ] {
            copy_files(&root().join(from), &common.join(to))?;
        }
        let program = text(&self.program)?;
        for (shell, name) in [("bash", "roo"), ("zsh", "_roo"), ("fish", "roo.fish")] {
            let script = output(program, &["completions", shell])?;
            fs::write(common.join("completions").join(name), script + "\n")?;
        }
        output(program, &["man", text(&common.join("man"))?])?;
        for name in ["LICENSE", "README.md", "CHANGELOG.md"] {
            fs::copy(root().join(name), common.join(name))?;
        }
        libraries::write(self, &common)
    }

    /// Packs the common files into an archive that needs no installation.
    fn archive(&self) -> Result<()> {
        let name = format!("rookeeper-{}-x86_64-linux", self.version);
        let dir = self.work.join(&name);
        fs::rename(self.common(), &dir)?;
        let done = self.pack(&self.work, &name, &self.out.join(format!("{name}.tar.gz")));
        fs::rename(&dir, self.common())?;
        done
    }

    /// Packs a directory; the same files give the same archive.
    pub(crate) fn pack(&self, parent: &Path, name: &str, archive: &Path) -> Result<()> {
        let time = format!("--mtime=@{}", self.epoch);
        let parent = text(parent)?;
        let options = ["--sort=name", "--owner=0", "--group=0", "--numeric-owner"];
        let call = [
            "--create",
            "--use-compress-program=gzip -9n",
            "--file",
            text(archive)?,
        ];
        let what = [&time, "--mode=u=rwX,go=rX", "--directory", parent, name];
        crate::run("tar", &[&options[..], &call, &what].concat(), &[])
    }

    fn checksums(&self) -> Result<()> {
        let sum = "cd \"$0\" && sums=$(sha256sum *) && echo \"$sums\" >SHA256SUMS";
        let order = [("LC_ALL", "C")];
        crate::run("sh", &["-c", sum, text(&self.out)?], &order)
    }
}

/// Copies the files in a directory, but not its subdirectories.
pub(crate) fn copy_files(from: &Path, to: &Path) -> Result<()> {
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        if entry.file_type()?.is_file() {
            fs::copy(entry.path(), to.join(entry.file_name()))?;
        }
    }
    Ok(())
}

pub(crate) fn text(path: &Path) -> Result<&str> {
    path.to_str().context("a path in UTF-8")
}
