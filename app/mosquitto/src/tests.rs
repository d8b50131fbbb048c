//! The reports for the configurations in `tests/data/mosquitto`, and inputs that are cut or mutated.

mod access;
mod database;

use std::fmt::Write;
use std::fs;

use highwater_metadata::{SettingsLimits, StaticSettings};
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng, SeedableRng};

use crate::database::Database;
use crate::fuzz::{self, MAIN, options, split_files};
use crate::{Options, Outcome, directives, plan};

const DATA: &str = "../../tests/data/mosquitto";

/// The names and contents of the files with `extension`.
fn samples(extension: &str) -> Vec<(String, Vec<u8>)> {
    let paths = fs::read_dir(DATA)
        .expect("it exists")
        .map(|entry| entry.expect("an entry").path());
    let paths = paths.filter(|path| path.extension().is_some_and(|found| found == extension));
    let name = |path: &std::path::Path| path.file_stem().expect("a name").display().to_string();
    let mut samples =
        Vec::from_iter(paths.map(|path| (name(&path), fs::read(path).expect("a file"))));
    samples.sort();
    assert!(!samples.is_empty());
    samples
}

/// The report, and everything that the import would write.
fn describe(input: &[u8], options: &Options) -> String {
    let mut buffer = Vec::new();
    let plan = plan(MAIN, &split_files(input), options, &mut buffer);
    let mut text = plan.report.to_string();
    if plan.report.count(Outcome::Stops) > 0 {
        return text;
    }
    let pairs = plan.settings.iter().map(|(key, value)| (&**key, &**value));
    StaticSettings::parse(pairs, SettingsLimits::default()).expect("the settings are valid");
    for (title, lines) in [
        ("notes", plan.notes),
        (
            "settings",
            plan.settings
                .iter()
                .map(|(key, value)| format!("{key}={value}"))
                .collect(),
        ),
        ("files", plan.files.into_keys().collect()),
        ("users", plan.users.into_keys().collect()),
        ("ACLs", plan.acls.iter().map(ToString::to_string).collect()),
    ] {
        writeln!(text, "\n[{title}]\n{}", lines.join("\n")).expect("a string grows");
    }
    text
}

#[test]
fn each_configuration_has_its_reviewed_report_without_a_secret() {
    for (name, input) in samples("conf") {
        let options = Options {
            is_version_1: name.contains("1.6"),
            salvage: name.contains("2.1"),
            ..options()
        };
        let described = describe(&input, &options);
        assert!(
            !described.contains("SECRET") && !described.contains("$7$101"),
            "{described}"
        );
        insta::assert_snapshot!(name, described);
    }
}

#[test]
fn every_option_has_one_rule_and_gets_an_entry_in_every_place() {
    for name in directives::names() {
        assert_eq!(
            directives::names().filter(|other| *other == name).count(),
            1,
            "{name}"
        );
        for before in [
            "",
            "listener 1\nallow_anonymous true\n",
            "connection a\naddress b\ntopic c\n",
        ] {
            for value in ["true", "0", "7", "x y"] {
                let input = format!("{before}{name} {value}\n");
                let place = format!("{MAIN}:{}: {name} ", input.lines().count());
                assert!(
                    describe(input.as_bytes(), &options()).contains(&place),
                    "{input}"
                );
            }
        }
    }
}

#[test]
fn a_database_that_is_cut_is_rejected_except_between_chunks() {
    for (name, bytes) in samples("db") {
        let (mut ends, mut end) = (vec![0], 23);
        while let Some(len) = bytes.get(end + 4..end + 8) {
            ends.push(end);
            end += 8 + u32::from_be_bytes(len.try_into().expect("4 bytes")) as usize;
        }
        assert!(
            end == bytes.len() && Database::parse(&bytes).is_ok(),
            "{name}"
        );
        let accepted = (0..bytes.len()).filter(|cut| fuzz::database(&bytes[..*cut]));
        assert_eq!(Vec::from_iter(accepted), ends, "{name}");
    }
}

#[test]
fn a_configuration_that_is_cut_at_any_byte_has_a_listener_or_stops_the_import() {
    for (_, bytes) in samples("conf") {
        for cut in 0..bytes.len() {
            let _ = fuzz::configuration(&bytes[..cut]);
        }
    }
}

#[test]
fn mutated_files_cause_no_panic() {
    let targets: [(_, fn(&[u8]) -> bool); 2] =
        [("conf", fuzz::configuration), ("db", fuzz::database)];
    for (extension, target) in targets {
        let samples = samples(extension);
        for seed in 0..3_000 {
            let mut rng = ChaCha8Rng::seed_from_u64(seed);
            let mut below = |end: usize| rng.next_u32() as usize % end;
            let mut bytes = samples[below(samples.len())].1.clone();
            for _ in 0..=below(4) {
                let (at, from) = (below(bytes.len()), below(bytes.len()));
                match below(4) {
                    0 => bytes[at] = below(256) as u8,
                    1 => bytes[at] = below(12) as u8,
                    2 => bytes[at] = bytes[from],
                    _ => {
                        let copy = bytes[from..bytes.len().min(from + below(80))].to_vec();
                        bytes.splice(at..at, copy);
                    }
                }
            }
            let result = std::panic::catch_unwind(|| target(&bytes));
            assert!(result.is_ok(), "seed {seed} of the files .{extension}");
        }
    }
}

#[test]
fn the_report_says_that_salvage_keeps_nothing_of_an_unreadable_database() {
    for database in ["", "; ==> mosquitto.db; garbage"] {
        for salvage in [false, true] {
            let options = Options {
                salvage,
                ..options()
            };
            let text = access::described(&format!("persistence true{database}"), &options);
            assert!(
                text.contains("None of its retained messages") && !text.contains("the rest"),
                "{text}"
            );
            assert_eq!(text.contains("add --salvage"), !salvage, "{text}");
        }
    }
}

#[test]
fn two_listeners_on_one_port_stop_the_import() {
    for (listeners, http_address, advice) in [
        ("listener 9092", "127.0.0.1:9640", Some("--kafka")),
        (
            "listener 9640 0.0.0.0; protocol websockets",
            "localhost:9640",
            Some("--http"),
        ),
        ("listener 1 127.0.0.1", "[::]:1", Some("--http")),
        ("listener 1", "127.0.0.1:9092", Some("--http")),
        (
            "listener 1; listener 1 127.0.0.1",
            "127.0.0.1:9640",
            Some("Change the port"),
        ),
        ("listener 9092 192.0.2.1", "127.0.0.1:0", None),
        ("listener 1 0.0.0.0", "[::1]:1", None),
    ] {
        let options = Options {
            http_address: http_address.to_owned(),
            ..options()
        };
        let text = access::described(&format!("allow_anonymous true; {listeners}"), &options);
        assert_eq!(text.contains("STOPS"), advice.is_some(), "{text}");
        assert!(advice.is_none_or(|advice| text.contains(advice)), "{text}");
    }
}

#[test]
fn the_state_in_a_persistence_plugin_is_not_dropped_silently() {
    for line in [
        "global_plugin /usr/lib/mosquitto_persist_sqlite.so",
        "plugin_load db /opt/persist-sqlite.so\nplugin_opt_db_file /m.db\nplugin_use db",
    ] {
        let input = format!("{line}\nlistener 1883\nallow_anonymous true\n");
        for (salvage, label) in [(false, "STOPS THE IMPORT"), (true, "not kept")] {
            let report = describe(
                input.as_bytes(),
                &Options {
                    salvage,
                    ..options()
                },
            );
            assert!(
                report.contains(&format!("{label}: the retained messages")),
                "{report}"
            );
            assert!(!report.contains("has no persistence"), "{report}");
            assert_eq!(report.contains("STOPS"), !salvage, "{report}");
        }
    }
}

#[test]
fn a_limit_with_another_consequence_is_not_kept() {
    for name in [
        "max_keepalive",
        "message_size_limit",
        "global_max_clients",
        "max_queued_messages",
    ] {
        let report = describe(format!("{name} 100\n").as_bytes(), &options());
        assert!(
            report.contains(&format!("{name} 100\n    not kept: ")),
            "{report}"
        );
    }
}
