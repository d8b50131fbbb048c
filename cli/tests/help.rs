//! Snapshots of the `--help` output of every command.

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
    &["cluster", "remove"],
    &["cluster", "elect"],
    &["secure"],
    &["secure", "init"],
    &["secure", "cert"],
    &["user"],
    &["user", "list"],
    &["user", "set"],
    &["user", "delete"],
    &["acl"],
    &["acl", "allow"],
    &["acl", "deny"],
    &["acl", "list"],
    &["acl", "delete"],
    &["acl", "can"],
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
    assert_eq!(stdout_of(&["version"]), stdout_of(&["--version"]));
}
