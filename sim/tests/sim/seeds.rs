//! End-to-end tests of the simulator: determinism, passing batches and failure reports.

use std::process::Command;

use highwater_sim::doctor::fingerprint;
use highwater_sim::mutant::Mutant;
use highwater_sim::simulation::{Options, run};
use serde_json::Value;

fn sim(args: &[&str]) -> (i32, String) {
    let output = Command::new(env!("CARGO_BIN_EXE_highwater-sim"))
        .args(args)
        .output();
    let output = output.expect("the binary was built for this test");
    (
        output.status.code().unwrap_or(-1),
        String::from_utf8_lossy(&output.stdout).into_owned(),
    )
}

#[test]
fn a_seed_is_deterministic_within_and_across_processes() {
    for seed in [3, 4] {
        let here = fingerprint(&run(seed, Options::default()));
        assert_eq!(
            here,
            fingerprint(&run(seed, Options::default())),
            "in one process"
        );
        let (_, printed) = sim(&["replay", "--seed", &seed.to_string()]);
        assert_eq!(
            Some(here.as_str()),
            printed.lines().last(),
            "in another process"
        );
    }
}

#[test]
#[ignore = "slow: ci/nightly runs it"]
fn a_batch_of_seeds_passes_and_prints_a_summary() {
    let (code, printed) = sim(&["swarm", "--seeds", "20", "--first", "1", "--jobs", "2"]);
    assert_eq!(code, 0, "{printed}");
    for part in ["judged: ", "\nexemptions used:"] {
        assert!(printed.contains(part), "{printed}");
    }
    let last = printed.lines().last().unwrap_or_default();
    assert!(last.starts_with("20 seeds, 0 failed, "), "{last}");
    for part in ["simulated hours", "faults: ", "simulated s per CPU s"] {
        assert!(last.contains(part), "{last:?} does not contain {part:?}");
    }
}

#[test]
fn a_failure_report_has_the_property_and_the_replay_command() {
    let (print, mutant) = (false, Some(Mutant::AckBeforeSync));
    let mut runs = (1..60).map(|seed| run(seed, Options { print, mutant }));
    let caught = runs.find(|outcome| outcome.failure.is_some());
    let caught = caught.expect("ack-before-sync is found");
    let seed = caught.seed.to_string();
    let args = [
        "swarm",
        "--mutant",
        "ack-before-sync",
        "--seeds",
        "1",
        "--first",
        &seed,
    ];
    let (code, printed) = sim(&args);
    assert_eq!(code, 1, "{printed}");
    let property = caught.failure.expect("it failed").property;
    assert!(printed.contains(&property), "{printed}");
    let replay = format!("./simulate replay --seed {seed} --mutant ack-before-sync");
    assert!(printed.contains(&replay), "{printed}");
    assert!(printed.contains("power loss"), "{printed}");
    for syntax in ["Some(", " { "] {
        assert!(!printed.contains(syntax), "{printed}");
    }
}

#[test]
fn the_planted_bug_of_the_readme_is_found_by_its_seed() {
    // If a change to the random draws breaks this, choose a new seed for getting-started.md and
    // docs/contributors/simulation.md, and update the output that they quote.
    let (print, mutant) = (false, Mutant::named("truncates-to-high-watermark"));
    let failure = run(1_000_007, Options { print, mutant }).failure;
    let property = failure.map(|failure| failure.property).unwrap_or_default();
    assert!(property.starts_with("ISR completeness"), "{property:?}");
}

fn json(args: &[&str]) -> (i32, Value) {
    let (code, printed) = sim(args);
    let parsed = serde_json::from_str(&printed);
    (
        code,
        parsed.unwrap_or_else(|error| panic!("{error}: {printed}")),
    )
}

#[test]
fn replay_lists_only_the_selected_events() {
    let (_, result) = json(&[
        "replay", "--seed", "3", "--only", "t0-0", "--from", "1", "--until", "3s", "-o", "json",
    ]);
    let events = result["events"].as_array().expect("it is a list");
    assert!(!events.is_empty());
    for event in events {
        let (time, text) = (event["time_s"].as_f64(), event["text"].as_str());
        assert!(
            time.is_some_and(|time| (1.0..=3.0).contains(&time)),
            "{event}"
        );
        assert!(text.is_some_and(|text| text.contains("t0-0")), "{event}");
    }
}

#[test]
#[ignore = "slow: ci/nightly runs it"]
fn a_shrunk_scenario_fails_the_same_way_and_only_with_the_bug() {
    let (code, found) = json(&["mutants", "no-fsync", "--swarm", "60", "-o", "json"]);
    assert_eq!(code, 0, "{found}");
    let seed = found[0]["seed"].to_string();
    let file = format!("{}/shrunk.toml", env!("CARGO_TARGET_TMPDIR"));
    // The result is valid however far the search gets.
    let (code, printed) = sim(&[
        "shrink", "--seed", &seed, "--mutant", "no-fsync", "--budget", "5", "-o", &file,
    ]);
    assert_eq!(code, 0, "{printed}");
    let (code, result) = json(&["run", &file, "--mutant", "no-fsync", "-o", "json"]);
    let property = &result[0]["failure"]["violation"]["property"];
    assert_eq!((code, property), (1, &found[0]["property"]));
    assert_eq!(sim(&["replay", &file]).0, 0);
}

#[test]
fn explain_finds_the_decisive_fault_among_harmless_ones() {
    let file = format!("{}/explain.toml", env!("CARGO_TARGET_TMPDIR"));
    let scenario = r#"
        title = "only the power loss loses unsynced records"
        safety = "1500ms"
        cluster = { brokers = 1, flush = "5s", write_back_permille = 0 }
        client = [{ kind = "producer" }]
        at = [
            { t = "200ms", do = "pause", for = "50ms" },
            { t = "550ms", do = "power-loss", down = "50ms", keep = 0 },
            { t = "900ms", do = "pause", for = "50ms" },
        ]"#;
    std::fs::write(&file, scenario).expect("the directory exists");
    let image = format!("{file}.svg");
    let args = [
        "explain",
        &file,
        "--runs=2",
        "--points=11",
        "--later-faults=false",
        "--json",
        "-o",
        &image,
    ];
    assert_eq!(sim(&args).0, 2, "a run that passes is a usage error");
    let (code, result) = json(&[&args[..], &["--mutant=ack-before-sync"]].concat());
    assert_eq!(
        (code, &result["points"][0]["failed"]),
        (0, &0.into()),
        "{result}"
    );
    let time = |value: &Value| value["time_s"].as_f64().expect("it has a time");
    let mut events = result["events"].as_array().into_iter().flatten();
    let fault = events.find(|event| event["text"].to_string().contains("power loss"));
    let step = time(&result["step"][0])..=time(&result["step"][1]);
    assert!(
        fault.is_some_and(|fault| step.contains(&time(fault))),
        "{result}"
    );
    assert!(step.end() - step.start() < 0.2, "{result}");
    let image = std::fs::read_to_string(image).expect("it was written");
    assert_eq!(
        Some(image.matches("<circle").count()),
        result["points"].as_array().map(Vec::len)
    );
}

#[test]
fn the_list_of_planted_bugs_has_one_line_for_each() {
    let (code, printed) = sim(&["mutants", "--list"]);
    assert_eq!(code, 0, "{printed}");
    assert_eq!(printed.lines().skip(1).count(), Mutant::all().count());
    let line = printed.lines().find(|line| line.contains("KAFKA-1211"));
    let line = line.expect("a description names the published bug");
    assert!(line.starts_with("truncates-to-high-watermark "), "{line}");
    assert!(line.contains(" power-loss/all-brokers.toml "), "{line}");
}

#[test]
fn an_unknown_flag_is_a_usage_error() {
    let mut command = Command::new(env!("CARGO_BIN_EXE_highwater-sim"));
    let output = command.args(["swarm", "--seed", "3"]).output();
    let output = output.expect("the simulator starts");
    assert_eq!(output.status.code(), Some(2));
    let printed = String::from_utf8_lossy(&output.stderr);
    assert!(
        printed.contains("unexpected argument '--seed'"),
        "{printed}"
    );
}
