//! `highwater import`: the directories of real Kafka brokers, and small ones that tests write.

mod cases;
mod compressed;
mod kafka_dir;
mod limits;
mod losses;
mod replicas;
mod safety;

use std::path::Path;
use std::process::Command;

use serde_json::Value;

use crate::harness::kafka_case::json_lines;
use crate::harness::{highwater, stdout_of, text};

/// The result of an import.
struct Imported {
    code: Option<i32>,
    faults: Vec<Value>,
    stderr: String,
}

fn import_command(sources: &[&Path], out: &Path, more: &[&str]) -> Command {
    let mut command = highwater(&["import", "-o", "json", "--data-dir", &text(out)]);
    for source in sources {
        command.arg("--kafka-log-dir").arg(source);
    }
    command.args(more);
    command
}

fn import(sources: &[&Path], out: &Path, more: &[&str]) -> Imported {
    let output = import_command(sources, out, more).output();
    let output = output.expect("the binary starts");
    Imported {
        code: output.status.code(),
        faults: json_lines(&String::from_utf8_lossy(&output.stdout)),
        stderr: String::from_utf8_lossy(&output.stderr).into_owned(),
    }
}

impl Imported {
    #[track_caller]
    fn assert(&self, code: i32, said: &str) {
        assert_eq!(self.code, Some(code), "{}", self.stderr);
        assert!(self.stderr.contains(said), "{}", self.stderr);
    }
}

fn dump(dir: &Path) -> Vec<Value> {
    json_lines(&stdout_of(&["log", "dump", "-o", "json", &text(dir)]))
}

/// The partition of a line of a dump, as in the name of its directory.
fn partition_of(line: &Value) -> String {
    let topic = line["topic"].as_str().unwrap_or_default();
    format!("{topic}-{}", line["partition"])
}

/// Consumes a whole topic, and returns a sorted line in `format` for each record.
fn consume(addr: &str, topic: &str, format: &str, more: &[&str]) -> Vec<String> {
    let format = format!("{format}\n");
    let args = ["consume", topic, "-b", addr, "--offset", "start", "-e"];
    let consumed = stdout_of(&[&args[..], &["-f", &format], more].concat());
    let mut lines: Vec<String> = consumed.lines().map(String::from).collect();
    lines.retain(|line| !line.is_empty());
    lines.sort();
    lines
}
