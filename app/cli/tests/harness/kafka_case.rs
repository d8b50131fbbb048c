//! The Kafka data directories in `tests/data/kafka-logs`, with what a reader must find in them.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use serde_json::Value;
use tempfile::TempDir;

/// One case, unpacked into a temporary directory.
pub struct KafkaCase {
    /// The temporary directory, in which a test may create more.
    pub scratch: TempDir,
    /// The Kafka data directory.
    pub data: PathBuf,
    /// The content of `NAME.json`.
    pub about: Value,
    /// The lines that `log dump -o json` must print. Fault lines have the extra member `must`.
    pub expected: Vec<Value>,
}

impl KafkaCase {
    /// Unpacks a case.
    pub fn unpack(name: &str) -> Self {
        let cases = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/data/kafka-logs");
        let archive = cases.join(format!("{name}.tar.zst"));
        let mut zstd = Command::new("zstd");
        let zstd = zstd.arg("-dc").arg(&archive).stdout(Stdio::piped()).spawn();
        let mut zstd = zstd.expect("zstd is installed, as by `ci/needs zstd`");
        let scratch = tempfile::tempdir().expect("a temporary directory");
        let mut tar = Command::new("tar");
        tar.args(["-xf", "-", "-C"]).arg(scratch.path());
        let unpacked = tar.stdin(zstd.stdout.take().expect("a pipe")).status();
        assert!(unpacked.expect("tar starts").success(), "{name}");
        zstd.wait().expect("zstd ends");

        let lines = cases.join(format!("{name}.expect.jsonl.gz"));
        let lines = Command::new("gzip").arg("-dc").arg(lines).output();
        let lines = lines.expect("gzip starts");
        assert!(lines.status.success(), "{name}");
        let about = fs::read(cases.join(format!("{name}.json"))).expect("the description");
        Self {
            data: scratch.path().join("data"),
            scratch,
            about: serde_json::from_slice(&about).expect("the description is JSON"),
            expected: json_lines(str::from_utf8(&lines.stdout).expect("text")),
        }
    }
}

/// Parses one JSON value per line.
pub fn json_lines(text: &str) -> Vec<Value> {
    let parse = |line| serde_json::from_str(line).unwrap_or_else(|_| panic!("not JSON: {line}"));
    text.lines().map(parse).collect()
}
