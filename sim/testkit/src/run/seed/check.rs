//! Runs the user's `--check` at the end of a seed.

use std::fs;
use std::path::Path;

use base64::prelude::{BASE64_STANDARD, Engine};
use highwater_protocol_kafka::batch::{WireBatch, WireRecord};
use serde_json::{Map, Value, json};

use super::{Seed, cannot_write, last_lines};
use crate::Result;
use crate::run::checks::{Evidence, check_failed, record_id};
use crate::run::finding::Finding;
use crate::run::report::{Problem, Status};
use crate::run::stored::Stored;
use crate::world::Isolation;

impl Seed {
    /// Returns no finding if the check passes, and a problem if it has no result.
    pub(super) async fn run_check(
        &self,
        evidence: &Evidence,
        findings: &[Finding],
    ) -> Result<Result<Vec<Finding>, Problem>> {
        let Some(script) = &self.options.check else {
            return Ok(Ok(Vec::new()));
        };
        self.write_records(&evidence.stored, &self.path("-records.jsonl"))
            .await?;
        let log = self.path("-check.log");
        let mut problem = match self.run_script("--check", script, &log).await? {
            Some(status) if status.success() => return Ok(Ok(Vec::new())),
            // The shell's codes for a program that it cannot find or execute.
            Some(status) if matches!(status.code(), Some(126 | 127)) => {
                Problem::new(Status::Failed, format!("--check could not run: {status}"))
            }
            Some(status) => {
                let output = fs::read(&log).unwrap_or_default();
                let output = String::from_utf8_lossy(&output);
                return Ok(Ok(check_failed(
                    evidence,
                    findings,
                    &status.to_string(),
                    &output,
                )));
            }
            None => Problem::new(Status::Hung, "--check did not exit within --timeout"),
        };
        problem.output = last_lines(&log);
        Ok(Err(problem))
    }

    /// One line for each record of `stored`, which has only their hashes.
    async fn write_records(&self, stored: &Stored, path: &Path) -> Result<()> {
        let mut text = String::new();
        for topic in stored.topics.values() {
            for (log, partition) in topic.logs.iter().zip(0..) {
                let add = |lines: &mut String, batches: Vec<WireBatch>, _| {
                    let records = batches.iter().flat_map(|batch| &batch.records);
                    for record in records.filter(|record| log.get(record.offset).is_some()) {
                        *lines += &format!("{}\n", line(&topic.name, partition, record));
                    }
                };
                text += &self
                    .world
                    .scan(&topic.name, partition, Isolation::Uncommitted, add)
                    .await?
                    .0;
            }
        }
        fs::write(path, text).map_err(cannot_write(path))
    }
}

fn line(topic: &str, partition: i32, record: &WireRecord) -> Value {
    let headers = record.headers.iter().map(|header| {
        (
            String::from_utf8_lossy(&header.key).into_owned(),
            bytes(header.value.as_deref()),
        )
    });
    json!({
        "id": record_id(topic, (partition, record.offset)),
        "topic": topic,
        "partition": partition,
        "offset": record.offset,
        "key": bytes(record.key.as_deref()),
        "value": bytes(record.value.as_deref()),
        "headers": Map::from_iter(headers),
    })
}

/// A string if the bytes are UTF-8.
fn bytes(bytes: Option<&[u8]>) -> Value {
    bytes.map_or(Value::Null, |bytes| match str::from_utf8(bytes) {
        Ok(text) => json!(text),
        Err(_) => json!({"base64": BASE64_STANDARD.encode(bytes)}),
    })
}
