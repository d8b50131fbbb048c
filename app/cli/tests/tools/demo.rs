//! `demo` shows both directions, and removes only what it has created.

use std::io::{BufRead, BufReader, Write};
use std::process::Stdio;

use super::{ADMIN, Site, directory, interrupt, wait_until};
use crate::harness::{Broker, failure_of, highwater, reserved_range, stdout_of, succeeded};

impl Site {
    /// The topic names of all retained messages. It adds `last/a`, so the list is never empty.
    fn retained(&self) -> Vec<String> {
        self.ok("pub --retain last/a 1");
        let lines = self.ok("sub # --idle-timeout 1s");
        let names = lines.lines().filter_map(|line| line.split(' ').next());
        names.map(str::to_owned).collect()
    }
}

#[test]
fn both_directions_are_shown_in_80_columns() {
    let text = Site::secured("").ok(&format!("demo --duration 1s {ADMIN}"));
    for part in [
        "/kitchen/temp ",
        " offset 0",
        "mqtt.retain=1",
        "property source=thermostat",
        "https://127.0.0.1:9640",
    ] {
        assert!(text.contains(part), "{part}: {text}");
    }
    assert!(
        text.lines().all(|line| line.chars().count() <= 80),
        "{text}"
    );
    assert!(!text.contains('\x1b'), "{text}");
}

#[test]
fn ctrl_c_removes_only_what_the_demo_created() {
    let site = Site::start("--nodes 3");
    site.ok("map set before/# before");
    let demo = site.spawn("demo --duration 0");
    site.await_records();
    site.ok("map set during/# during");
    succeeded(&["demo"], interrupt(demo));
    assert_eq!(site.rules(), ["before/#", "during/#"]);
    assert_eq!(site.topics(), ["before", "during"]);
    assert_eq!(site.retained(), ["last/a"]);
}

#[test]
fn the_rules_of_the_settings_file_apply_again_and_get_no_message() {
    for filter in ["other/#", "+/+/temp"] {
        let dir = directory();
        let settings = format!("\"mqtt.mapping.rules\" = \"{filter} -> mine\"");
        std::fs::write(dir.path().join("broker.toml"), settings).expect("it is writable");
        let site = Site::start_in(
            dir,
            "127.0.0.1:0",
            "--config broker.toml --mqtt 127.0.0.1:0",
        );
        site.ok("demo --duration 1s");
        assert_eq!(
            (site.rules(), site.topics()),
            (vec![filter.to_owned()], vec!["mine".to_owned()])
        );
        assert_eq!(site.ok("consume mine --offset start -e"), "");
        let source = site.column("config get mqtt.mapping.rules", "source");
        assert_eq!(source, ["broker, static"]);
    }
}

#[test]
fn overlapping_runs_leave_the_setting_as_it_was_whichever_ends_first() {
    for (filter, is_static, first_to_end) in [
        ("", true, 0),
        ("other/#", true, 1),
        ("+/+/temp", true, 0),
        ("other/#", false, 0),
    ] {
        let (dir, has_rule) = (directory(), !filter.is_empty());
        let settings = if has_rule && is_static {
            format!("\"mqtt.mapping.rules\" = \"{filter} -> mine\"")
        } else {
            String::new()
        };
        std::fs::write(dir.path().join("broker.toml"), settings).expect("it is writable");
        let more = "--config broker.toml --mqtt 127.0.0.1:0";
        let site = Site::start_in(dir, "127.0.0.1:0", more);
        if !is_static {
            site.ok(&format!("map set {filter} mine"));
        }
        let setting = || site.json("config get mqtt.mapping.rules");
        let (before, count) = (setting(), usize::from(has_rule));
        let mut demos = Vec::from([1, 2].map(|running| {
            let demo = site.spawn("demo --duration 0");
            wait_until(|| site.rules().len() == count + running);
            demo
        }));
        succeeded(&["demo"], interrupt(demos.remove(first_to_end)));
        succeeded(&["demo"], interrupt(demos.remove(0)));
        assert_eq!(setting(), before, "{filter}");
    }
}

#[test]
fn keep_leaves_everything_and_says_how_to_remove_it() {
    let site = Site::start("");
    let text = site.ok("demo --duration 1s --keep");
    let name = site.topics().pop().expect("the topic is kept");
    assert_eq!(site.rules(), [format!("{name}/#")]);
    assert!(site.retained().contains(&format!("{name}/kitchen/temp")));
    assert!(
        text.contains(&format!("highwater topic delete {name}")),
        "{text}"
    );
}

#[test]
fn without_a_broker_it_says_how_to_start_one() {
    let (code, stderr) = failure_of(&["demo", "-b", "127.0.0.1:1"]);
    assert_eq!(code, Some(3));
    assert!(stderr.contains("`highwater start`"), "{stderr}");
}

#[test]
fn the_demo_continues_and_cleans_up_after_its_broker_is_killed() {
    let (dir, kafka, mqtt) = (directory(), reserved_range(3), reserved_range(3));
    let (typed, mut keys) = std::io::pipe().expect("a pipe");
    let args = ["--nodes", "3", "--mqtt", &mqtt];
    let broker =
        Broker::start_at_terminal(dir.path(), &kafka, &args, Stdio::inherit(), typed.into());
    stdout_of(&["cluster", "status", "--wait", "60", "-b", &kafka]);
    let mut demo = highwater(&["demo", "--duration", "60s", "-b", &kafka, "--mqtt", &mqtt]);
    let mut demo = demo.stdout(Stdio::piped()).spawn().expect("it starts");
    let stdout = BufReader::new(demo.stdout.take().expect("it is a pipe"));
    let mut lines = stdout.lines().map_while(Result::ok);
    let is_reading = |line: String| line.contains("/temp ") && line.contains(" offset ");
    assert!(lines.any(is_reading));

    writeln!(keys, "1").expect("stdin is open");
    for sensor in 0..3 {
        assert!(lines.any(is_reading), "no reading {sensor} after the kill");
    }
    succeeded(&["demo"], interrupt(demo));
    assert!(lines.any(|line| line.contains("property source=thermostat")));
    for command in ["topic", "map"] {
        let listed = stdout_of(&[command, "list", "-b", &broker.all[1]]);
        assert!(!listed.contains("demo-"), "{listed}");
    }
}
