//! Generates the tables of APIs and of cluster levels in the documentation, and checks that they are
//! up to date.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::{env, fs};

use highwater_protocol_kafka::message::api::{APIS, ApiKey, find};
use highwater_types::LEVELS;

/// The APIs for which a Kafka 4.4.0 broker lists another range than the kafka-protocol crate has.
const KAFKA_RANGES: [(ApiKey, i16, i16); 2] =
    [(ApiKey::Produce, 0, 13), (ApiKey::InitProducerId, 0, 5)];

/// The keys that a Kafka 4.4.0 broker with default settings does not list: the controller's APIs,
/// and those of client telemetry, which need a plugin.
const NOT_LISTED_BY_KAFKA: &[i16] = &[52, 53, 54, 56, 58, 59, 62, 63, 67, 70, 71, 72, 73, 82];

fn range(min: i16, max: i16) -> String {
    if min == max {
        min.to_string()
    } else {
        format!("{min}-{max}")
    }
}

/// The name and the version range of each API that a Kafka 4.4.0 broker lists, by key.
fn kafka_apis() -> BTreeMap<i16, (String, String)> {
    let mut apis = BTreeMap::new();
    for key in ApiKey::iter().filter(|key| !NOT_LISTED_BY_KAFKA.contains(&(*key as i16))) {
        let known = key.valid_versions();
        apis.insert(
            key as i16,
            (format!("{key:?}"), range(known.min, known.max)),
        );
    }
    for (key, min, max) in KAFKA_RANGES {
        apis.insert(key as i16, (format!("{key:?}"), range(min, max)));
    }
    apis
}

fn table() -> String {
    let kafka = kafka_apis();
    for api in &APIS {
        assert!(kafka.contains_key(&(api.key as i16)), "{api:?} needs a row");
    }
    let mut table = format!(
        "Highwater lists {} of the {} APIs that a Kafka 4.4.0 broker lists.\n\n\
         | key | API | Highwater | Kafka 4.4.0 |\n|---|---|---|---|\n",
        APIS.len(),
        kafka.len()
    );
    for (key, (name, theirs)) in kafka {
        let ours = find(key).map_or("none".to_owned(), |api| {
            let listed = range(api.advertised_min, api.served_max);
            if api.served_min == api.advertised_min {
                listed
            } else {
                format!("{listed}, served from {}", api.served_min)
            }
        });
        writeln!(table, "| {key} | {name} | {ours} | {theirs} |").expect("it is a String");
    }
    table
}

#[test]
fn the_compatibility_page_is_up_to_date() {
    check_generated("users/compatibility.md", "APIs", &table());
}

#[test]
fn the_upgrade_guide_lists_every_level() {
    let mut table = "| level | first release | adds |\n|---|---|---|\n".to_owned();
    for (level, release, adds) in LEVELS {
        writeln!(table, "| {level} | {release} | {adds} |").expect("it is a String");
    }
    check_generated("operators/upgrades.md", "levels", &table);
}

/// Checks that the generated section `name` of `page` is `content`, or updates it.
fn check_generated(page: &str, name: &str, content: &str) {
    let path = format!("{}/../../docs/{page}", env!("CARGO_MANIFEST_DIR"));
    let begin = format!("<!-- begin generated: {name} -->\n");
    let end = format!("<!-- end generated: {name} -->");
    let page = fs::read_to_string(&path).expect("the page exists");
    let (before, rest) = page.split_once(&begin).expect("the page has the marker");
    let (_, after) = rest.split_once(&end).expect("the page has the marker");
    let expected = [before, &begin, content, &end, after].concat();
    if env::var_os("HIGHWATER_TEST_UPDATE").is_some() {
        return fs::write(&path, expected).expect("the page is writable");
    }
    assert!(
        page == expected,
        "regenerate it: HIGHWATER_TEST_UPDATE=1 cargo test -p highwater --test cli compatibility"
    );
}
