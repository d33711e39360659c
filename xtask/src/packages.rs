//! `cargo xtask packages`: packs a program that has been built into a wheel for Python and a jar
//! for Java. The book's page on testing installs and tests both.
//!
//! The tools work on copies in a directory of their own, and compile no Rust. So they can run
//! while other steps of CI use the program.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail, ensure};
use serde_json::{Value, json};

use crate::release::text;
use crate::tidy::{field, items};
use crate::tools::{JAVA, MAVEN, PYTHON, how_to_install, python_with};
use crate::{build, output, root};

const HELP: &str = "cargo xtask packages [--program FILE [--target TRIPLE]] [--notice FILE]...
                     [--out DIR] [--portable]

Build the wheel for Python and the jar for Java, which both contain the program.

  --program FILE   pack this program instead of building an optimised one
  --target TRIPLE  the platform of that program, if it isn't this one
  --notice FILE    include this file with licences
  --out DIR        write to this directory instead of target/packages
  --portable       also build the other files for Maven Central: the jar without a program, its
                   sources, its documentation and its POM";

const VERSION: &str = env!("CARGO_PKG_VERSION");
pub(crate) const ARTIFACT: &str = "rookeeper-testing";

pub(crate) fn run(arguments: &[String]) -> Result<()> {
    let (mut program, mut target, mut notices) = (None, None, Vec::new());
    let (mut out, mut is_portable) = (None, false);
    let mut rest = arguments.iter();
    while let Some(argument) = rest.next() {
        let mut value = || rest.next().context(HELP);
        match argument.as_str() {
            "--program" => program = Some(PathBuf::from(value()?)),
            "--target" => target = Some(value()?.clone()),
            "--notice" => notices.push(PathBuf::from(value()?)),
            "--out" => out = Some(PathBuf::from(value()?)),
            "--portable" => is_portable = true,
            _ => bail!(HELP),
        }
    }
    ensure!(program.is_some() || target.is_none(), HELP);
    let mut missing = vec![&PYTHON, &JAVA, &MAVEN];
    missing.retain(|tool| !tool.is_installed());
    ensure!(
        missing.is_empty(),
        "cannot build the packages: a program is missing. To install it, run:\n{}",
        how_to_install(&missing)
    );
    if program.is_none() {
        crate::run("cargo", build::RELEASE, &[])?;
    }
    let program = program.unwrap_or_else(|| build::program("release", "roo"));
    let target = target.map_or_else(|| output("rustc", &["--print", "host-tuple"]), Ok)?;
    let default = root().join("target/packages");
    // The documentation installs whatever is there.
    if out.is_none() && default.exists() {
        fs::remove_dir_all(&default)?;
    }
    let out = out.unwrap_or(default);
    build(&program, &target, &notices, &out)?;
    if is_portable {
        build_portable(&out)?;
    }
    println!("\nThe packages are in {}", out.display());
    Ok(())
}

/// Writes the wheel and the jar with this program to `out`. `target` is its platform as Rust names
/// it, and `notices` are files with the licences of its libraries.
pub(crate) fn build(program: &Path, target: &str, notices: &[PathBuf], out: &Path) -> Result<()> {
    let classifier = classifier(target)?;
    let work = work_directory(out)?;
    let resources = work.join("java/src/main/resources");
    let copy = resources.join(format!("org/rookeeper/testing/{classifier}/roo"));
    copy_to(program, &copy)?;
    for notice in notices.iter().chain([&root().join("LICENSE")]) {
        let name = notice.file_name().context("a notice must be a file")?;
        copy_to(notice, &resources.join("META-INF").join(name))?;
        copy_to(notice, &work.join("python/licenses").join(name))?;
    }
    maven(
        &work,
        &["resources:resources", "compiler:compile", "jar:jar"],
    )?;
    copy_to(
        &work.join(format!("java/target/{ARTIFACT}-{VERSION}.jar")),
        &out.join(format!("{ARTIFACT}-{VERSION}-{classifier}.jar")),
    )?;
    // Last, because maturin may move the program.
    wheel(&work, &copy, target, out)?;
    Ok(fs::remove_dir_all(work)?)
}

/// Writes the files that Maven Central needs besides the jars of the platforms.
pub(crate) fn build_portable(out: &Path) -> Result<()> {
    let work = work_directory(out)?;
    let licence = work.join("java/src/main/resources/META-INF/LICENSE");
    copy_to(&root().join("LICENSE"), &licence)?;
    maven(&work, &["compile", "jar:jar", "source:jar", "javadoc:jar"])?;
    for end in [".jar", "-sources.jar", "-javadoc.jar"] {
        let name = format!("{ARTIFACT}-{VERSION}{end}");
        copy_to(&work.join("java/target").join(&name), &out.join(&name))?;
    }
    let pom = out.join(format!("{ARTIFACT}-{VERSION}.pom"));
    copy_to(&work.join("java/pom.xml"), &pom)?;
    Ok(fs::remove_dir_all(work)?)
}

/// The name of a platform in the jar. `Program.java` derives the same from Java's properties.
fn classifier(target: &str) -> Result<String> {
    match target.split('-').collect::<Vec<_>>()[..] {
        [processor, _, "linux", ..] => Ok(format!("linux-{processor}")),
        [processor, "apple", "darwin"] => Ok(format!("osx-{processor}")),
        _ => bail!("cannot build packages for {target}: the server runs on Linux and macOS"),
    }
}

/// Makes a directory beside `out` with copies of both projects.
fn work_directory(out: &Path) -> Result<PathBuf> {
    let work = std::path::absolute(out)?.with_extension("packing");
    if work.exists() {
        fs::remove_dir_all(&work)?;
    }
    let list = "ls-files --cached --others --exclude-standard packaging/java packaging/python";
    for name in output("git", &list.split(' ').collect::<Vec<_>>())?.lines() {
        let copy = work.join(Path::new(name).strip_prefix("packaging")?);
        copy_to(&root().join(name), &copy)?;
    }
    Ok(work)
}

fn copy_to(from: &Path, to: &Path) -> Result<()> {
    fs::create_dir_all(to.parent().context("a path with a directory")?)?;
    fs::copy(from, to).with_context(|| format!("cannot copy {}", from.display()))?;
    Ok(())
}

fn maven(work: &Path, goals: &[&str]) -> Result<()> {
    let pom = work.join("java/pom.xml");
    ensure!(
        names_this_version(&fs::read_to_string(&pom)?),
        "change the version in packaging/java/pom.xml to {VERSION}, as in Cargo.toml"
    );
    let options = ["--quiet", "--batch-mode", "--file", text(&pom)?];
    crate::run("mvn", &[&options, goals].concat(), &[])
}

fn names_this_version(pom: &str) -> bool {
    let pom: String = pom.split_whitespace().collect();
    pom.contains(&format!("{ARTIFACT}</artifactId><version>{VERSION}<"))
}

fn wheel(work: &Path, program: &Path, target: &str, out: &Path) -> Result<()> {
    let project = work.join("python");
    let settings = fs::read_to_string(project.join("pyproject.toml"))?;
    let moved = settings.replace("\"../../", &format!("\"{}/", text(&root())?));
    fs::write(project.join("pyproject.toml"), moved)?;
    let mut maturin = Command::new(maturin(&settings)?);
    maturin
        .args(["-m", "maturin", "build", "--target", target, "--out"])
        .arg(std::path::absolute(out)?)
        .current_dir(&project)
        .env("CARGO", project.join("cargo-prebuilt"))
        .env("CARGO_TARGET_DIR", work.join("target"))
        .env("PREBUILT_ARTIFACT", artifact(program)?.to_string());
    println!("\n$ maturin build --target {target}");
    let status = maturin.status().context("start maturin")?;
    ensure!(status.success(), "maturin failed: {status}");
    Ok(())
}

/// Installs the maturin that `pyproject.toml` requires, and returns the Python that has it.
fn maturin(pyproject: &str) -> Result<String> {
    let mut texts = pyproject.split('"');
    let requirement = texts.find(|text| text.starts_with("maturin=="));
    let requirement = requirement.context("pyproject.toml must pin maturin")?;
    python_with(requirement, &[requirement])
}

/// The message that Cargo would print if it had built this program.
fn artifact(program: &Path) -> Result<Value> {
    let metadata = output("cargo", &["metadata", "--format-version=1", "--no-deps"])?;
    let metadata: Value = serde_json::from_str(&metadata)?;
    let package = items(&metadata, "packages").find(|it| field(it, "name") == "roo-cli");
    let package = package.context("no package roo-cli")?;
    let target = items(package, "targets").find(|it| field(it, "name") == "roo");
    Ok(json!({
        "reason": "compiler-artifact",
        "package_id": package["id"],
        "manifest_path": package["manifest_path"],
        "target": target,
        "profile": {
            "opt_level": "3",
            "debug_assertions": false,
            "overflow_checks": true,
            "test": false,
        },
        "features": [],
        "filenames": [program],
        "executable": program,
        "fresh": true,
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_java_files_have_the_version_of_the_workspace() {
        let read = |name: &str| fs::read_to_string(root().join(name)).unwrap();
        for name in ["packaging/java/pom.xml", "examples/java/pom.xml"] {
            assert!(names_this_version(&read(name)), "{name} lacks {VERSION}");
        }
        let readme = read("packaging/java/README.md");
        for name in ["pom.xml", "src/test/java/Clients.java"] {
            let example = read(&format!("examples/java/{name}"));
            assert!(readme.contains(&example), "the README has an old {name}");
        }
    }

    #[test]
    fn platforms_have_classifiers() {
        let of = |target| classifier(target).ok();
        assert_eq!(of("aarch64-unknown-linux-gnu").unwrap(), "linux-aarch64");
        assert_eq!(of("x86_64-apple-darwin").unwrap(), "osx-x86_64");
        assert_eq!(of("x86_64-pc-windows-msvc"), None);
    }
}
