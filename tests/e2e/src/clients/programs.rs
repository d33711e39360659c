//! Downloads each client and builds its test program.

use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Result, bail, ensure};

use roo_testkit::apache;
use roo_testkit::cache::{lock, prepare_once};
use roo_testkit::servers::{output_of, root};

/// Runs a program that must print these outcomes, between other lines.
pub(crate) fn expect<'a>(
    program: &mut Command,
    expected: impl IntoIterator<Item = &'a str>,
) -> Result<()> {
    let output = output_of(program)?;
    let lines = output.lines();
    let outcomes = lines.filter_map(|line| line.strip_prefix("outcome: "));
    let expected: Vec<&str> = expected.into_iter().collect();
    ensure!(
        outcomes.eq(expected.iter().copied()),
        "expected {expected:#?}\n{output}"
    );
    Ok(())
}

/// A program and its arguments, separated by spaces.
pub(crate) fn command_line(line: &str) -> Command {
    let mut words = line.split_whitespace();
    let mut command = Command::new(words.next().unwrap_or_default());
    command.args(words);
    command
}

/// Builds a test program, from its source directory to a working directory.
type Prepare = fn(&Path, &Path) -> Result<Command>;

/// The clients, which are also the names of their directories, and their test programs.
pub(super) const PROGRAMS: &[(&str, Prepare)] = &[
    ("java", |source, work| {
        compile_java(source, work, &apache::class_path()?, "Main")
    }),
    ("curator", |source, work| maven_class(source, work, "Main")),
    ("kazoo", |source, work| {
        python_script(source, work, "main.py")
    }),
    ("c", |source, work| {
        compile_c(&source.join("main.c"), &work.join("program"))
    }),
    ("go", |source, work| {
        compile_go(source, &work.join("program"))
    }),
    ("node", node),
    ("rust", rust),
    ("roo", roo),
];

/// The source directory of a client's programs, and their working directory.
pub(crate) fn directories(client: &str) -> Result<(PathBuf, PathBuf)> {
    let source = root().join("tests/e2e/clients").join(client);
    let work = root().join("target/e2e/clients").join(client);
    fs::create_dir_all(&work)?;
    Ok((source, work))
}

/// The programs for `e2e recipes`, in Java with Curator or in Python with kazoo.
pub(crate) fn recipes(name: &str) -> Result<Command> {
    let client = if name == "java" { "curator" } else { "kazoo" };
    let (source, work) = directories(client)?;
    match client {
        "curator" => maven_class(&source, &work, "Recipes"),
        _ => python_script(&source, &work, "recipes.py"),
    }
}

/// The programs for `e2e logins`, in Java or in Python with kazoo.
pub(crate) fn logins(client: &str) -> Result<Command> {
    let (source, work) = directories(client)?;
    match client {
        "java" => compile_java(&source, &work, &apache::class_path()?, "Logins"),
        _ => python_script(&source, &work, "logins.py"),
    }
}

/// The program for `e2e leader-changes` that uses this client.
pub(crate) fn increments(client: &str) -> Result<Command> {
    let (source, work) = directories(client)?;
    match client {
        "java" => compile_java(&source, &work, &apache::class_path()?, "Increments"),
        "curator" => maven_class(&source, &work, "Increments"),
        "kazoo" => python_script(&source, &work, "increments.py"),
        "c" => compile_c(&source.join("increments.c"), &work.join("increments")),
        "go" => compile_go(&source.join("increments"), &work.join("increments")),
        _ => bail!("the client {client} has no such program"),
    }
}

/// A class in `tests/e2e/systems` with the libraries of a Maven project.
pub(crate) fn system(class: &str, pom: &str) -> Result<Command> {
    let source = root().join("tests/e2e/systems");
    let work = root().join("target/e2e/clients/systems").join(class);
    fs::create_dir_all(&work)?;
    java_with(pom, &source, &work, class)
}

/// The Java program in `tests/e2e/clients/NAME` for `e2e kafka` or `e2e libraries`.
pub(crate) fn library(name: &str) -> Result<Command> {
    let (source, work) = directories(name)?;
    maven_class(&source, &work, "Main")
}

fn compile_java(source: &Path, work: &Path, class_path: &OsString, class: &str) -> Result<Command> {
    let classes = work.join("classes").join(class);
    let file = source.join(format!("{class}.java"));
    // A class may use others beside it.
    let mut input = class_path.display().to_string();
    for entry in fs::read_dir(source)? {
        input += &fs::read_to_string(entry?.path()).unwrap_or_default();
    }
    prepare_once(&classes.join("complete"), &input, || {
        let mut javac = Command::new("javac");
        javac.args(apache::JVM_OPTIONS.map(|option| format!("-J{option}")));
        javac.arg("-cp").arg(class_path);
        output_of(javac.arg("-d").arg(&classes).arg(file)).map(drop)
    })?;
    let mut all = OsString::from(classes);
    all.push(":");
    all.push(class_path);
    let mut command = apache::java();
    command.arg("-cp").arg(all).arg(class);
    Ok(command)
}

/// A class with the libraries of the `pom.xml` beside it.
fn maven_class(source: &Path, work: &Path, class: &str) -> Result<Command> {
    let pom = fs::read_to_string(source.join("pom.xml"))?;
    java_with(&pom, source, work, class)
}

fn java_with(pom: &str, source: &Path, work: &Path, class: &str) -> Result<Command> {
    let mut class_path = OsString::from(apache::libraries(&work.join("maven"), pom)?.join("*"));
    class_path.push(":");
    class_path.push(source);
    compile_java(source, work, &class_path, class)
}

fn python_script(source: &Path, work: &Path, script: &str) -> Result<Command> {
    let mut command = Command::new(python(source, work)?);
    command.arg(source.join(script));
    Ok(command)
}

/// The Python of an environment with the packages in `requirements.txt`.
pub(crate) fn python(source: &Path, work: &Path) -> Result<PathBuf> {
    let packages = source.join("requirements.txt").display().to_string();
    environment(&work.join("venv"), &["--requirement", &packages])
}

/// The Python of an environment, which is created if necessary. `packages` are arguments of
/// `pip install`.
pub(crate) fn environment(venv: &Path, packages: &[&str]) -> Result<PathBuf> {
    let _lock = lock(&venv.with_added_extension("lock"))?;
    if !venv.join("bin/pip").exists() {
        output_of(command_line("python3 -m venv").arg(venv))?;
    }
    // The `pip` script contains the directory of its installation, which may have moved since.
    let python = venv.join("bin/python3");
    let mut pip = Command::new(&python);
    // The tests import only a fraction of the modules.
    pip.args(["-m", "pip", "install", "--quiet", "--no-compile"]);
    output_of(pip.args(packages))?;
    Ok(python)
}

/// A Python environment with kazoo.
pub(crate) fn python_with_kazoo() -> Result<PathBuf> {
    let (source, work) = directories("kazoo")?;
    python(&source, &work)
}

/// The program that runs statements in ClickHouse's engine.
pub(crate) fn clickhouse() -> Result<Command> {
    let (source, work) = directories("clickhouse")?;
    python_script(&source, &work, "main.py")
}

/// A Python environment with kazoo and its library for Kerberos, which pip compiles.
pub(crate) fn python_with_kerberos() -> Result<PathBuf> {
    let (source, work) = directories("kazoo")?;
    let packages = source.join("requirements.txt").display().to_string();
    let packages = ["--requirement", &packages, "kerberos==1.3.1"];
    environment(&work.join("kerberos"), &packages)
}

fn compile_c(file: &Path, program: &Path) -> Result<Command> {
    let mut cc = command_line("cc -std=gnu23 -Wall -Wextra -Werror -DTHREADED -o");
    cc.args([program, file]);
    output_of(cc.args(["-lzookeeper_mt", "-lpthread"]))?;
    Ok(Command::new(program))
}

fn compile_go(source: &Path, program: &Path) -> Result<Command> {
    let mut go = command_line("go build -o");
    output_of(go.arg(program).arg(".").current_dir(source))?;
    Ok(Command::new(program))
}

/// The program that uses the web console in a browser. It writes a picture to its working directory
/// if it fails.
pub(crate) fn console() -> Result<Command> {
    let work = root().join("target/e2e/clients/console");
    fs::create_dir_all(&work)?;
    let mut command = node(&root().join("tests/e2e/console"), &work)?;
    command.current_dir(&work);
    Ok(command)
}

fn node(source: &Path, work: &Path) -> Result<Command> {
    output_of(Command::new("cp").arg("-rT").args([source, work]))?;
    let install = "npm install --no-package-lock --no-audit --no-fund --loglevel=error";
    output_of(command_line(install).current_dir(work))?;
    let mut command = Command::new("node");
    command.arg(work.join("main.js"));
    Ok(command)
}

fn rust(source: &Path, work: &Path) -> Result<Command> {
    let target: PathBuf = work.join("target");
    let mut cargo = command_line("cargo build --quiet --locked --manifest-path");
    cargo.arg(source.join("Cargo.toml")).arg("--target-dir");
    output_of(cargo.arg(&target))?;
    Ok(Command::new(target.join("debug/rust-client")))
}

/// Our program is an example of the client crate, which `cargo xtask` has built.
fn roo(_: &Path, _: &Path) -> Result<Command> {
    let program = std::env::current_exe()?.with_file_name("examples/every_call");
    Ok(Command::new(program))
}
