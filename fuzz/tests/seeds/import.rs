//! Seeds from data directories that Apache Kafka wrote, and from the test data for mosquitto.

use std::fs;
use std::process::Command;

use highwater_kafka_log::{DataDir, Partition, Start};

use crate::{Seeds, entries, file_name};

pub fn add(seeds: &mut Seeds) {
    for path in entries("../tests/data/mosquitto") {
        let content = fs::read(&path).expect("a file");
        match file_name(&path).rsplit('.').next() {
            Some("db") => seeds.add("mosquitto-database", content),
            _ => seeds.add("mosquitto-configuration", content),
        }
    }
    for case in ["broker-clean", "legacy"] {
        let root = tempfile::tempdir().expect("a temporary directory");
        let archive = format!("../tests/data/kafka-logs/{case}.tar.zst");
        let status = Command::new("tar")
            .args(["-xf", &archive, "-C"])
            .arg(root.path())
            .status();
        assert!(status.expect("tar starts").success(), "run `ci/needs zstd`");
        for directory in DataDir::open(&root.path().join("data"))
            .expect("valid")
            .partitions
        {
            let log = directory.open().expect("valid");
            files(seeds, &log);
            match &*directory.topic {
                "__cluster_metadata" => records(seeds, "import-metadata", &log),
                "__consumer_offsets" => records(seeds, "import-offsets", &log),
                "__transaction_state" => records(seeds, "import-transactions", &log),
                _ => {}
            }
        }
    }
}

/// Adds the start of each file, because small inputs run faster.
fn files(seeds: &mut Seeds, log: &Partition) {
    let mut parts = vec![
        b"log-start-offset-checkpoint".to_vec(),
        b"0\n1\nt 0 1\n".to_vec(),
    ];
    for path in entries(&log.path).iter().rev().take(10) {
        let mut content = fs::read(path).expect("a file");
        content.truncate(1_200);
        parts.extend([file_name(path).into(), content]);
    }
    seeds.add_if_accepted("import-directory", &parts.join(highwater_fuzz::SEPARATOR));
}

fn records(seeds: &mut Seeds, decoder: &str, log: &Partition) {
    let mut reader = log.read(Start::FirstBatch);
    while let Some(batch) = reader.next_batch().expect("valid") {
        let parts = Vec::from_iter(
            batch
                .records()
                .flat_map(|it| [it.key, it.value].map(Option::unwrap_or_default)),
        );
        seeds.add_if_accepted(decoder, &parts.join(highwater_fuzz::SEPARATOR));
    }
}
