//! Snapshots of the `--help` output of every command, the manual pages and shell completion.

mod harness;

use harness::stdout_of;

const COMMANDS: &[&[&str]] = &[
    &[],
    &["start"],
    &["topic"],
    &["topic", "list"],
    &["topic", "describe"],
    &["topic", "create"],
    &["topic", "delete"],
    &["topic", "alter"],
    &["topic", "delete-records"],
    &["topic", "skip-retained"],
    &["produce"],
    &["consume"],
    &["pub"],
    &["sub"],
    &["map"],
    &["map", "list"],
    &["map", "set"],
    &["map", "delete"],
    &["map", "test"],
    &["bridge"],
    &["bridge", "add"],
    &["bridge", "list"],
    &["bridge", "remove"],
    &["link"],
    &["link", "add"],
    &["link", "status"],
    &["link", "promote"],
    &["link", "resume"],
    &["link", "skip"],
    &["link", "remove"],
    &["session"],
    &["session", "list"],
    &["session", "describe"],
    &["session", "delete"],
    &["group"],
    &["group", "list"],
    &["group", "describe"],
    &["group", "alter"],
    &["group", "reset"],
    &["group", "delete"],
    &["txn"],
    &["txn", "list"],
    &["txn", "describe"],
    &["txn", "abort"],
    &["quota"],
    &["quota", "list"],
    &["quota", "set"],
    &["quota", "delete"],
    &["cluster"],
    &["cluster", "status"],
    &["cluster", "drain"],
    &["cluster", "undrain"],
    &["cluster", "transfer-leader"],
    &["cluster", "reassign"],
    &["cluster", "rebalance"],
    &["cluster", "decommission"],
    &["cluster", "remove"],
    &["cluster", "elect"],
    &["cluster", "upgrade"],
    &["cluster", "upgrade", "status"],
    &["cluster", "upgrade", "finalize"],
    &["cluster", "recover"],
    &["backup"],
    &["backup", "create"],
    &["backup", "list"],
    &["backup", "verify"],
    &["backup", "delete"],
    &["restore"],
    &["secure"],
    &["secure", "init"],
    &["secure", "node"],
    &["secure", "cert"],
    &["client"],
    &["client", "list"],
    &["client", "disconnect"],
    &["user"],
    &["user", "list"],
    &["user", "set"],
    &["user", "delete"],
    &["user", "import"],
    &["acl"],
    &["acl", "allow"],
    &["acl", "deny"],
    &["acl", "list"],
    &["acl", "delete"],
    &["acl", "can"],
    &["acl", "import"],
    &["doctor"],
    &["bench"],
    &["demo"],
    &["export"],
    &["log"],
    &["log", "dump"],
    &["log", "verify"],
    &["log", "diff"],
    &["log", "scrub"],
    &["log", "repair"],
    &["config"],
    &["config", "default"],
    &["config", "check"],
    &["config", "get"],
    &["config", "set"],
    &["generate"],
    &["generate", "dashboard"],
    &["generate", "alerts"],
    &["generate", "scrape"],
    &["dump"],
    &["apply"],
    &["completions"],
    &["man"],
];

#[test]
fn help_matches_the_snapshots() {
    for command in COMMANDS {
        let mut args = command.to_vec();
        args.push("--help");
        let name = format!(
            "help{}",
            command
                .iter()
                .map(|word| format!("-{word}"))
                .collect::<String>()
        );
        insta::assert_snapshot!(name, without_login(&args));
    }
}

/// The help with only the heading of the login options, which all client commands share. They are
/// in the snapshot of `user list`.
fn without_login(args: &[&str]) -> String {
    let help = stdout_of(args);
    let parts = help
        .split_once("\nLogin:\n")
        .zip(help.split_once("\nExamples:\n"));
    match parts {
        Some(((before, _), (_, examples))) if !args.starts_with(&["user", "list"]) => {
            format!("{before}\nLogin: ...\n\nExamples:\n{examples}")
        }
        _ => help,
    }
}

#[test]
fn help_of_every_command_has_examples() {
    for command in COMMANDS {
        let mut args = command.to_vec();
        args.push("--help");
        assert!(stdout_of(&args).contains("\nExamples:\n"), "{command:?}");
    }
}

#[test]
fn help_and_version_are_commands_too() {
    assert_eq!(
        stdout_of(&["help", "topic", "list"]),
        stdout_of(&["topic", "list", "--help"])
    );
    assert!(stdout_of(&["version"]).starts_with(&stdout_of(&["--version"])));
}

#[test]
fn version_reports_the_released_levels_as_text_and_as_json() {
    let levels = highwater_types::LevelRange::RELEASED;
    let json = stdout_of(&["version", "-o", "json"]);
    let json: serde_json::Value = serde_json::from_str(&json).expect("the output is JSON");
    assert_eq!(json["version"], env!("CARGO_PKG_VERSION"));
    assert_eq!(json["level_min"], levels.min.0);
    assert_eq!(json["level_max"], levels.max.0);
    let commit = json["commit"].as_str().unwrap_or("not recorded");
    let expected = format!("\ncommit: {commit}\ncluster levels: {levels}\n");
    let text = stdout_of(&["version"]);
    assert!(text.ends_with(&expected), "{text}");
}

#[test]
fn every_command_has_a_manual_page_with_examples_and_exit_codes() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let pages = dir.path().join("man1");
    stdout_of(&["man", &harness::text(&pages)]);
    for command in COMMANDS {
        let name = [&["highwater"], *command].concat().join("-");
        let page = std::fs::read_to_string(pages.join(format!("{name}.1"))).expect(&name);
        for part in [
            ".SH SYNOPSIS\n",
            ".SH EXAMPLES\n.nf\n",
            ".SH \"EXIT STATUS\"\n",
        ] {
            assert_eq!(page.matches(part).count(), 1, "{name}: {part}");
        }
    }
    let (code, message) = harness::failure_of(&["man", "/dev/null/man1"]);
    assert_eq!(code, Some(1));
    assert!(message.contains("/dev/null/man1"), "{message}");
}

#[test]
fn bash_completes_commands_options_and_values() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let script = dir.path().join("highwater.bash");
    std::fs::write(&script, stdout_of(&["completions", "bash"])).expect("the file is writable");
    let complete = r#"source "$0"; COMP_WORDS=("$@"); COMP_CWORD=$(($# - 1))
        _highwater highwater "${COMP_WORDS[-1]}" "${COMP_WORDS[-2]}"; echo "${COMPREPLY[*]}""#;
    for (line, expected) in [
        ("highwater top", "topic\n"),
        ("highwater topic delete-", "delete-records\n"),
        ("highwater topic delete-records --dry", "--dry-run\n"),
        ("highwater consume t --off", "--offset\n"),
        ("highwater consume t -o js", "jsonl json\n"),
    ] {
        let mut bash = std::process::Command::new("bash");
        bash.args(["-c", complete])
            .arg(&script)
            .args(line.split(' '));
        let output = bash.output().expect("bash starts");
        assert_eq!(harness::succeeded(&[line], output), expected, "{line}");
    }
    assert!(stdout_of(&["completions", "zsh"]).starts_with("#compdef highwater"));
    assert!(stdout_of(&["completions", "fish"]).contains("complete -c highwater"));
}
