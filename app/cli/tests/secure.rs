//! The files that `highwater secure` writes.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use crate::harness::{failure_of, stdout_of, text};

fn contents(dir: &Path) -> BTreeMap<String, Vec<u8>> {
    let entries = fs::read_dir(dir).expect("it is a directory");
    let entries = entries.map(|entry| {
        let entry = entry.expect("it is readable");
        let name = entry.file_name().into_string().expect("it is UTF-8");
        (name, fs::read(entry.path()).expect("it is a file"))
    });
    entries.collect()
}

#[test]
fn only_the_owner_can_read_the_files_other_than_certificates() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let printed = stdout_of(&["secure", "init", &text(dir.path())]);
    stdout_of(&["secure", "cert", &text(dir.path()), "ann"]);
    let files = contents(dir.path());
    assert_eq!(files.len(), 16);
    for name in files.keys() {
        let metadata = fs::metadata(dir.path().join(name)).expect("it exists");
        let is_private = metadata.permissions().mode() & 0o077 == 0;
        let is_certificate =
            ["ca.pem", "crl.pem", "server.pem", "ann.pem"].contains(&name.as_str());
        assert!(is_private || is_certificate, "{name}");
    }
    let password = String::from_utf8_lossy(&files["admin.password"]);
    assert!(!printed.contains(password.trim()));
    assert!(!String::from_utf8_lossy(&files["broker.toml"]).contains(password.trim()));
}

#[test]
fn init_writes_nothing_if_one_of_its_files_exists() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    fs::write(dir.path().join("java.properties"), "mine").expect("it is writable");
    let before = contents(dir.path());
    let (code, message) = failure_of(&["secure", "init", &text(dir.path())]);
    assert_eq!(code, Some(1));
    assert!(
        message.contains("java.properties already exists"),
        "{message}"
    );
    assert_eq!(contents(dir.path()), before);
}

#[test]
fn the_broker_settings_are_valid_for_any_host_and_path() {
    for host in [
        "broker.example",
        "192.0.2.7",
        "2001:db8::7",
        "*.brokers.example",
    ] {
        let parent = tempfile::tempdir().expect("a temporary directory");
        let dir = parent.path().join(r#"a "b\ä"#);
        stdout_of(&["secure", "init", &text(&dir), "--host", host]);
        stdout_of(&["config", "check", &text(&dir.join("broker.toml"))]);
    }
}

#[test]
fn each_node_gets_its_own_key_and_no_secret_of_the_administrator() {
    let temporary = tempfile::tempdir().expect("a temporary directory");
    let dir = text(temporary.path());
    stdout_of(&["secure", "init", &dir, "--node", "a", "--node", "b"]);
    let [one, two] = ["node-1", "node-2"].map(|name| contents(&temporary.path().join(name)));
    let (shared, own): (Vec<_>, Vec<_>) = one.keys().partition(|name| one[*name] == two[*name]);
    assert_eq!(shared, ["ca.pem", "cluster.secret", "crl.pem"]);
    assert_eq!(own, ["highwater.toml", "server-key.pem", "server.pem"]);
    let client = fs::read_to_string(temporary.path().join("client.properties"));
    assert!(
        client
            .expect("it exists")
            .contains("servers=a:9092,b:9092\n")
    );
}

#[test]
fn an_added_node_has_the_settings_of_the_last_one_except_for_its_identity() {
    let temporary = tempfile::tempdir().expect("a temporary directory");
    let dir = text(temporary.path());
    stdout_of(&["secure", "init", &dir, "--node", "a", "--node", "b"]);
    let path = |id: u8| temporary.path().join(format!("node-{id}/highwater.toml"));
    let last = fs::read_to_string(path(2)).expect("it exists") + "num.partitions = 7\n";
    fs::write(path(2), format!("{last}broker.rack = 'r'\n")).expect("it is writable");
    stdout_of(&["secure", "node", &dir, "c"]);
    let expected = last
        .replace(r#""node.id" = 2"#, r#""node.id" = 3"#)
        .replace("2@b:7001", "2@b:7001,3@c:7001")
        .replace("://b:", "://c:");
    assert_eq!(fs::read_to_string(path(3)).expect("it exists"), expected);
    let (_, message) = failure_of(&["secure", "node", &dir, "a"]);
    assert!(message.contains("already the host of node 1"), "{message}");
}

#[test]
fn renewing_replaces_only_the_certificate_and_keeps_its_hosts() {
    let temporary = tempfile::tempdir().expect("a temporary directory");
    let dir = text(temporary.path());
    stdout_of(&["secure", "init", &dir, "--host", "a.example"]);
    let mut before = contents(temporary.path());
    let (_, message) = failure_of(&["secure", "cert", &dir, "server"]);
    assert!(message.contains("Add --renew"), "{message}");
    let printed = stdout_of(&[
        "secure",
        "cert",
        &dir,
        "server",
        "--renew",
        "--host",
        "b.example",
    ]);
    assert!(
        printed.contains("localhost, 127.0.0.1, ::1, a.example, b.example;"),
        "{printed}"
    );
    let mut after = contents(temporary.path());
    assert_ne!(before.remove("server.pem"), after.remove("server.pem"));
    assert_eq!(before, after);
}

#[test]
fn no_certificate_is_issued_with_the_key_of_another_ca() {
    let parent = tempfile::tempdir().expect("a temporary directory");
    let [dir, other] = ["a", "b"].map(|name| parent.path().join(name));
    stdout_of(&["secure", "init", &text(&dir)]);
    stdout_of(&["secure", "init", &text(&other)]);
    fs::copy(other.join("ca-key.pem"), dir.join("ca-key.pem")).expect("it is writable");
    let (code, message) = failure_of(&["secure", "cert", &text(&dir), "ann"]);
    assert_eq!(code, Some(1));
    assert!(message.contains("must come from the same"), "{message}");
    assert!(!dir.join("ann.pem").exists());
}

#[test]
fn a_certificate_name_cannot_reach_other_files() {
    for name in ["ca", "../a", "server-key", "a,O=b"] {
        assert_eq!(
            failure_of(&["secure", "cert", "dir", name]).0,
            Some(2),
            "{name}"
        );
    }
}
