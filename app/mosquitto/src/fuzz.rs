//! Entry points of the fuzz targets and of the mutation tests; not in release builds.

use std::collections::BTreeMap;

use highwater_types::{TopicId, TopicIdPartition};

use crate::database::Database;
use crate::{Options, Outcome, Plan, plan};

/// The path of the main file.
pub(crate) const MAIN: &str = "/etc/mosquitto/mosquitto.conf";

/// It has each way of identifying clients, and a bridge.
const SITE: &str = "\
per_listener_settings true
persistence true
listener 1883
allow_anonymous true
password_file passwd
acl_file acl
listener 1884
allow_anonymous true
acl_file acl
connection cloud
address cloud.example
topic # both 2
==> passwd
==> acl
pattern #
";

/// Plans the import of a main file, after which each line `==> PATH` starts another file. Returns
/// whether the report has an entry.
#[must_use]
pub fn configuration(input: &[u8]) -> bool {
    let mut buffer = Vec::new();
    let plan = plan(MAIN, &split_files(input), &options(), &mut buffer);
    check(&plan);
    assert!(!plan.addresses.is_empty() || plan.report.count(Outcome::Stops) > 0);
    !plan.report.to_string().is_empty()
}

/// Plans the import of a database. Returns whether it can be parsed.
#[must_use]
pub fn database(input: &[u8]) -> bool {
    let (mut files, mut buffer) = (split_files(SITE.as_bytes()), Vec::new());
    files.insert("mosquitto.db".to_owned(), input.to_vec());
    let options = Options {
        salvage: true,
        ..options()
    };
    let plan = plan(MAIN, &files, &options, &mut buffer);
    assert_eq!(plan.report.count(Outcome::Stops), 0, "{}", plan.report);
    check(&plan);
    Database::parse(input).is_ok()
}

/// Encodes the records, which asserts what the broker requires of them.
fn check(plan: &Plan<'_>) {
    let state = &plan.state;
    let record_count: usize = state
        .message_batches(0)
        .map(|batch| batch.frames().count())
        .sum();
    assert_eq!(record_count, state.messages.len());
    for (index, session) in state.sessions.iter().enumerate() {
        assert!(
            session
                .queue
                .iter()
                .all(|queued| queued.index < state.position)
        );
        let records = state.session_records(index, TopicIdPartition::new(TopicId::NONE, 0), 0);
        assert_eq!(records.len(), 1 + session.subscriptions.len());
    }
    assert!(!plan.users.contains_key(&plan.admin));
}

pub(crate) fn split_files(input: &[u8]) -> BTreeMap<String, Vec<u8>> {
    let (mut files, mut path) = (BTreeMap::<_, Vec<u8>>::new(), MAIN.to_owned());
    for line in input.split_inclusive(|byte| *byte == b'\n') {
        let content = match line.strip_prefix(b"==> ") {
            Some(next) => {
                path = String::from_utf8_lossy(next.trim_ascii()).into_owned();
                &[]
            }
            None => line,
        };
        files.entry(path.clone()).or_default().extend(content);
    }
    files
}

pub(crate) fn options() -> Options {
    Options {
        files_dir: "/etc/highwater/highwater.imported".to_owned(),
        kafka_address: "127.0.0.1:9092".to_owned(),
        http_address: "127.0.0.1:9640".to_owned(),
        host_name: "pi".to_owned(),
        has_ipv6: true,
        now_ms: 1_000_000_000,
        ..Options::default()
    }
}
