//! Runs the recipe "getting one topic back" of the backup guide against a secured broker.

use std::path::Path;
use std::process::{Command, Output};
use std::{env, fs};

use crate::harness::{Broker, reserved_addresses, succeeded, text};

const GUIDE: &str = include_str!("../../../docs/operators/backup.md");

/// Runs `script` in `dir`, in the environment of the guide for a secured cluster.
fn bash(dir: &Path, broker: &str, script: &str) -> Output {
    let bin = Path::new(env!("CARGO_BIN_EXE_highwater")).with_file_name("");
    Command::new("bash")
        .args(["-c", script])
        .current_dir(dir)
        .env(
            "PATH",
            format!("{}:{}", text(&bin), env::var("PATH").expect("it is set")),
        )
        .env(
            "HIGHWATER_CLIENT_CONFIG",
            dir.join("secure/client.properties"),
        )
        .env("HIGHWATER_BOOTSTRAP", broker)
        .output()
        .expect("bash starts")
}

#[test]
fn the_recipe_succeeds_only_if_it_has_copied_the_whole_topic() {
    let temporary = tempfile::tempdir().expect("a temporary directory");
    let dir = temporary.path();
    let [live, drill] = reserved_addresses();
    let ok = |script: &str| succeeded(&[script], bash(dir, &live, &format!("set -e; {script}")));
    ok("mkdir store; highwater secure init secure");
    let url = format!("file://{}/store", text(dir));
    let more = [
        &format!("--config={}/secure/broker.toml", text(dir)),
        &format!("-cremote.storage.url={url}"),
        "--mqtt=MQTT_TLS://127.0.0.1:0",
        "--http=HTTPS://127.0.0.1:0",
    ];
    let _broker = Broker::start_at(dir, &format!("SASL_SSL://{live}"), &more);
    let (_, section) = GUIDE
        .split_once("getting one topic back\n")
        .expect("the heading exists");
    let recipe = section.split("```").nth(1).expect("it has a code block")["sh".len()..]
        .replace("s3://bucket/prefix", &url)
        .replace("127.0.0.1:19092", &drill);
    let fails = |script: &str, reason: &str| {
        let output = bash(dir, &live, script);
        let errors = String::from_utf8_lossy(&output.stderr);
        assert!(
            !output.status.success() && errors.contains(reason),
            "{errors}"
        );
        fs::remove_dir_all(dir.join("drill")).expect("the recipe has created it");
    };

    ok("highwater topic create orders --partitions 2; highwater backup create");
    fails(&recipe, "has no records");

    ok(
        "for p in 0 1; do seq 3 | highwater produce orders -p $p -k k -H h=v; done
        highwater acl allow alice read topic:orders; highwater backup create",
    );
    let records = || ok("highwater consume orders --offset start -e -o jsonl | sort");
    let before = records();
    assert_eq!(before.lines().count(), 6);
    let interrupted = r#"highwater() {
        case $1 in
            consume) command highwater "$@" -n 1; echo disconnected >&2; return 1;;
            start) exec highwater "$@";;
            *) command highwater "$@";;
        esac
    }"#;
    fails(&format!("{interrupted}\n{recipe}"), "disconnected");
    assert_eq!(records(), before);
    fails(&recipe.replace(&drill, &live), "in use");

    ok("highwater topic delete orders --yes; highwater topic create orders --partitions 1");
    fails(&recipe, "cannot write to orders-1");

    ok("highwater topic delete orders --yes; highwater topic create orders --partitions 2");
    succeeded(&[&recipe], bash(dir, &live, &recipe));
    assert_eq!(records(), before);
}
