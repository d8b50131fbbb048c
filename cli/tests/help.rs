//! Snapshots of the `--help` output of every command.

mod harness;

use harness::stdout_of;

const COMMANDS: [&[&str]; 50] = [
    &[],
    &["start"],
    &["topic"],
    &["topic", "list"],
    &["topic", "describe"],
    &["topic", "create"],
    &["topic", "delete"],
    &["topic", "alter"],
    &["topic", "delete-records"],
    &["produce"],
    &["consume"],
    &["pub"],
    &["sub"],
    &["map"],
    &["map", "list"],
    &["map", "set"],
    &["map", "delete"],
    &["map", "test"],
    &["session"],
    &["session", "list"],
    &["session", "describe"],
    &["session", "delete"],
    &["group"],
    &["group", "list"],
    &["group", "describe"],
    &["group", "reset"],
    &["group", "delete"],
    &["txn"],
    &["txn", "list"],
    &["txn", "describe"],
    &["txn", "abort"],
    &["cluster"],
    &["cluster", "status"],
    &["cluster", "drain"],
    &["cluster", "undrain"],
    &["cluster", "transfer-leader"],
    &["cluster", "reassign"],
    &["cluster", "remove"],
    &["cluster", "elect"],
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
        insta::assert_snapshot!(name, stdout_of(&args));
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
    assert_eq!(stdout_of(&["version"]), stdout_of(&["--version"]));
}
