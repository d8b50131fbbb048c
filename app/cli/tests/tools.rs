//! `doctor`, `bench` and `demo`, against real brokers.

mod bench;
mod demo;
mod doctor;

use std::process::{Child, Command, Output, Stdio};
use std::time::{Duration, Instant};
use std::{fs, thread};

use serde_json::Value;
use tempfile::TempDir;

use crate::harness::{Broker, highwater, stdout_of, succeeded, text};

/// How long a condition may take to hold on a loaded machine.
const LIMIT: Duration = Duration::from_secs(60);

/// The login of the super user of [`Site::secured`].
const ADMIN: &str = "--client-config secure/client.properties";

/// A broker and the directory that its commands run in. Words of a command are split at spaces.
struct Site {
    broker: Broker,
    ready: Value,
    dir: TempDir,
}

impl Site {
    /// Starts a broker with an MQTT listener.
    fn start(more: &str) -> Self {
        Self::start_in(
            directory(),
            "127.0.0.1:0",
            &format!("--mqtt 127.0.0.1:0 {more}"),
        )
    }

    /// Starts a broker with TLS, login and ACLs.
    fn secured(more: &str) -> Self {
        let dir = directory();
        stdout_of(&["secure", "init", &text(&dir.path().join("secure"))]);
        let listeners = "--mqtt-tls 127.0.0.1:0 --https 127.0.0.1:0";
        let more = format!("--config secure/broker.toml {listeners} {more}");
        Self::start_in(dir, "127.0.0.1:0", &more)
    }

    fn start_in(dir: TempDir, kafka: &str, more: &str) -> Self {
        let more: Vec<&str> = more.split_whitespace().collect();
        let mut command = Broker::command(dir.path(), kafka, &more);
        command.current_dir(&dir);
        let broker = Broker::launch(command, dir.path()).expect("the broker starts");
        let ready = fs::read(dir.path().join("ready.json")).expect("it is ready");
        let ready = serde_json::from_slice(&ready).expect("it is JSON");
        Self { broker, ready, dir }
    }

    /// The address that the Kafka listener is bound to.
    fn kafka(&self) -> &str {
        self.listener(["PLAINTEXT", "SSL", "SASL_SSL"])
            .expect("it has a Kafka listener")
    }

    fn mqtt(&self) -> &str {
        self.listener(["MQTT", "MQTT_TLS"]).unwrap_or_default()
    }

    fn listener(&self, names: impl IntoIterator<Item = &'static str>) -> Option<&str> {
        names
            .into_iter()
            .find_map(|name| self.ready["listeners"][name].as_str())
    }

    fn command(&self, line: &str) -> Command {
        let mut command = highwater(&line.split_whitespace().collect::<Vec<_>>());
        command.current_dir(&self.dir);
        command.env("HIGHWATER_BOOTSTRAP", self.kafka());
        command.env("HIGHWATER_MQTT", self.mqtt());
        command
    }

    fn run(&self, line: &str) -> Output {
        self.command(line).output().expect("it starts")
    }

    fn spawn(&self, line: &str) -> Child {
        let mut command = self.command(line);
        command.stdout(Stdio::piped()).stderr(Stdio::piped());
        command.spawn().expect("it starts")
    }

    fn ok(&self, line: &str) -> String {
        succeeded(&[line], self.run(line))
    }

    fn json(&self, line: &str) -> Value {
        serde_json::from_str(&self.ok(&format!("{line} -o json"))).expect("it is JSON")
    }

    /// Asserts the exit code and a part of standard error.
    fn fails(&self, line: &str, code: i32, part: &str) {
        let output = self.run(line);
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(code), "{line}: {stderr}");
        assert!(stderr.contains(part), "{line}: {stderr}");
    }

    /// The values of `field` in the JSON list that `line` prints.
    fn column(&self, line: &str, field: &str) -> Vec<String> {
        let list = self.json(line);
        let values = list.as_array().expect("a list").iter();
        values
            .filter_map(|it| Some(it[field].as_str()?.to_owned()))
            .collect()
    }

    /// The topics, without those that the broker creates for itself.
    fn topics(&self) -> Vec<String> {
        let mut names = self.column("topic list", "name");
        names.retain(|name| !name.starts_with("__") && name != "mqtt.messages");
        names
    }

    /// The filters of the mapping rules.
    fn rules(&self) -> Vec<String> {
        self.column("map list", "filter")
    }

    /// Waits until a command has written to its temporary topic.
    fn await_records(&self) {
        wait_until(|| {
            self.topics().iter().any(|name| {
                let output = self.run(&format!("consume {name} --offset start -e -n 1"));
                !output.stdout.is_empty()
            })
        });
    }
}

fn directory() -> TempDir {
    tempfile::tempdir().expect("a temporary directory")
}

fn wait_until(mut condition: impl FnMut() -> bool) {
    let began = Instant::now();
    while !condition() {
        assert!(
            began.elapsed() < LIMIT,
            "the condition does not hold in time"
        );
        thread::sleep(Duration::from_millis(50));
    }
}

/// Sends SIGINT, and waits for the command to end.
fn interrupt(child: Child) -> Output {
    // SAFETY: `kill` takes no pointers, and the child has not been reaped, so its pid is valid.
    assert_eq!(
        unsafe { libc::kill(child.id().cast_signed(), libc::SIGINT) },
        0
    );
    child.wait_with_output().expect("it ends")
}
