//! Relative paths, editors and files.

use std::fs::{self, File};

use crate::support::{Fixture, Output, args};

fn with_input(fixture: &Fixture, line: &str, input: &[u8]) -> Output {
    let file = fixture.path().join("input");
    fs::write(&file, input).unwrap();
    Output::of(
        fixture
            .command(&args(line))
            .stdin(File::open(file).unwrap()),
    )
}

#[test]
fn paths_are_relative_after_cd_except_in_zkcli() {
    let (fixture, script) = (
        Fixture::new(""),
        b"create -p /a/b\ncd /a/b\ncreate c x\ncp c ../d\ncd ..\nls\ncd typo\ndeleteall b\n",
    );
    with_input(&fixture, "shell --zkcli", script)
        .assert_err("Unrecognized option: -p")
        .assert_err("Command not found cd");
    with_input(&fixture, "shell", script).assert_out("[b, d]");
    fixture.ok(&["ls"]).assert_out("[a, zookeeper]");
    assert_eq!(
        fixture.ok(&args("deleteall /a --dry-run")).out,
        "/a\n/a/b\n/a/b/c\n/a/d\n"
    );
    fixture.ok(&args("get /a/d")).assert_out("x");
}

#[test]
fn data_comes_from_files_pipes_and_editors() {
    let fixture = Fixture::new("");
    with_input(&fixture, "create /a --file -", b"\xff\0\n").assert_code(0);
    fixture.ok(&args("get -b /a")).assert_out("/wAK");
    with_input(&fixture, "set /a --file input", b"one").assert_code(0);
    let edit = |editor: &str| {
        Output::of(
            fixture
                .command(&args("edit /a"))
                .env("VISUAL", editor)
                .env("TMPDIR", fixture.path()),
        )
    };
    edit("false").assert_code(1);
    edit("echo two >").assert_out("Saved /a");
    assert_eq!(fixture.ok(&args("get --raw /a")).out, "two");
    let other = fixture.command(&args("set /a other"));
    let words = Vec::from_iter(
        [other.get_program()]
            .into_iter()
            .chain(other.get_args())
            .map(|it| format!("{it:?}")),
    );
    edit(&format!("{}; echo mine >", words.join(" ")))
        .assert_code(1)
        .assert_err("your version is in");
    fixture.ok(&args("get /a")).assert_out("other");
}
