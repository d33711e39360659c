use std::process::Command as Process;

use proptest::prelude::*;

use super::*;

fn evaluate(script: &str) -> EvalResult<String> {
    let mut shell = Shell::new(|words| words.iter().all(|word| word.starts_with("-X")));
    shell.inherit("GIVEN", "a  b".into());
    shell.evaluate("script".into(), script)?;
    Ok(shell.value("F").unwrap_or_default())
}

#[test]
fn values_are_those_that_bash_computes() {
    let dir = tempfile::tempdir().unwrap();
    let other = dir.path().join("other.sh");
    std::fs::write(&other, "F=\"$F included\"\nreturn\nF=late\n").unwrap();
    let include = format!("F=a; O={}; [ -r $O ] && . \"$O\"; F+=!", other.display());
    for script in [
        "export F=\"-Xmx1g\" # to repair: -Dzookeeper.skipACL=yes",
        "F=a#b\n# F=c\nG=d",
        "F=one\nF=two",
        "F=one; unset F",
        "F=one; unset -v F",
        "export F; F=${F-default}",
        "echo >/dev/null 2>&1 && F=written",
        "F=\"a \\\n  b\n c\"",
        "F=a\\\nb\\ c",
        "F='$GIVEN \"x\" \\'\"'\\$x\\n\\\"\"",
        "F=$GIVEN; export F=$F${F}x$NOTHING$",
        "export A=1 F=$A",
        "A=1 F=$A",
        "F=a; F+=\" b\"; export F+=c",
        "E=; F=\"${E:-a b}|${E-c}|${N-d}|${GIVEN:+e}|${E:+f}|${E+g}|${N:=h}$N\"",
        "F=${N:-\"a }\"'b'}\"${N:-'c'}\"",
        ": \"${F:=default}\"",
        "if [ -z \"$GIVEN\" ]; then F=a; elif [ \"x$N\" = x ]\nthen\n F=b\nelse F=c; fi",
        "if false; then\n F=a\nfi",
        "[ -n $N ] && F=unquoted",
        "[[ -n $N ]] || F=extended",
        "[[ $GIVEN == \"a  b\" ]] && F=equal",
        "[ ! -f /nonexistent ] && { F=a; F=$F$F; }",
        "! test -d / || F=directory",
        "true && false || F=last",
        "F=a; F=b | true; F=c &",
        "echo F=a >/dev/null 2>&1; set -eu -o pipefail; F=b",
        "F=yes\r\n",
        "\u{feff}F=a",
        &include,
    ] {
        let whole = format!("{script}\nprintf %s \"${{F-}}\"");
        let mut bash = Process::new("bash");
        bash.args(["--norc", "-c", &whole])
            .env_clear()
            .env("GIVEN", "a  b");
        let expected = String::from_utf8(bash.output().unwrap().stdout).unwrap();
        assert_eq!(evaluate(script).unwrap(), expected, "{script}");
    }
}

#[test]
fn what_depends_on_a_command_is_unknown() {
    for (script, expected) in [
        ("F=\"a-$(date \"+%F)\" | tr ')' x)-`id`\"", "a-?-?"),
        ("F=-Xmx$((4 * (1 + 1)))g", "-Xmx?g"),
        ("F=-Xa$(echo ' -Db')", "-Xa ? "),
        ("F=$1${HOSTNAME%%.*}$ZOOBINDIR", "???"),
        ("F=~/a", "?/a"),
        ("F='-Da -Db'; grep -q x y && F='-Da -Xc -Db'", "-Da -X? -Db"),
        ("F=-Xa; if java; then F=\"$F -Db\"; fi", "-Xa  ? "),
        ("M=1; [ $(nproc) -gt 2 ] && M=2; F=-Xmx${M}g", "-Xmx?g"),
        ("[[ $GIVEN == a* ]] && F=1", "?"),
        ("J=-Da=1; [[ $J == -Da* ]] && F=1", "?"),
        ("F=$SHLVL$PATH$SHELL$PATH_OF_MINE", "???"),
        ("echo x >/unwritable || F=1", "?"),
        ("export F=1 </nonexistent", "?"),
        ("$ZOOBINDIR/prepare.sh; F=a", "a"),
        ("[[ -n a && -z b ]] && F=1", "?"),
        ("for i in a b; do [ -z $G ] || F=1; G=1; done", " ? "),
        ("F=a; which java || exit 1", "a"),
    ] {
        let found = evaluate(script).unwrap().replace(UNKNOWN, "?");
        assert_eq!(found, expected, "{script}");
    }
}

#[test]
fn syntax_with_an_unknown_effect_is_refused() {
    let doubling = format!("F=a{}", ";F=$F$F".repeat(64));
    let nested = "${F:-".repeat(10_000);
    for (script, expected) in [
        ("eval F=a", "`eval`"),
        ("time . file", "`time`"),
        ("$(cat file)", "a command whose name is unknown"),
        ("unset -n F", "this use of `unset`"),
        ("unset -fv F", "this use of `unset`"),
        ("export -fn F", "this use of `export`"),
        ("read F <file", "`read`"),
        ("case a in a) F=a;; esac", "`case`"),
        ("f() { F=a; }", "a function"),
        ("F=(a b)", "a function, array"),
        ("cat <<E\nF=a\nE", "a here-document"),
        (". $(dirname $0)/x", "this use of `.`"),
        ("grep x y && return", "this use of `return`"),
        ("F=-Xmx1g -Dx=y", "an assignment before a command"),
        ("F=\"a", "a quote or bracket that isn't closed"),
        ("if true; then F=a", "a command that lacks its `fi`"),
        ("IFS=,", "a change of IFS"),
        (&doubling, "more than 4 MiB"),
        (&nested, "deeply nested syntax"),
    ] {
        let error = evaluate(&format!("\n{script}")).unwrap_err().to_string();
        let expected = format!("script:2: cannot evaluate {expected}");
        assert!(error.starts_with(&expected), "{error}");
    }
}

#[test]
fn a_file_that_includes_itself_is_refused() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let script = format!(". {}", file.path().display());
    std::fs::write(&file, &script).unwrap();
    let error = evaluate(&script).unwrap_err().to_string();
    assert!(error.contains("deeply nested includes"), "{error}");
}

proptest! {
    #[test]
    fn evaluation_never_panics(script in "(F|=|if |then |fi|export |x |[-+:${}()\"'`\\\\#;&|! \n\u{e9}]){0,40}") {
        let _ = evaluate(&script);
    }
}
