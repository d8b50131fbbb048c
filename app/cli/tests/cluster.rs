//! Three-broker clusters run by the binary: in one process, controlled from a terminal, or as
//! separate nodes.

use std::fs::{self, File};
use std::io::Write;
use std::os::fd::FromRawFd;
use std::path::Path;
use std::process::Stdio;

use serde_json::{Value, json};

use crate::harness::member::Member;
use crate::harness::{
    Broker, eventually, failure_of, reserved_addresses, run, run_with_input, stdout_of, succeeded,
};

fn three(dir: &Path) -> (Broker, String) {
    let broker = Broker::start(dir, &["--nodes", "3"]);
    let all = broker.all.join(",");
    (broker, all)
}

fn json_of(args: &[&str]) -> Value {
    let answer = stdout_of(&[args, &["-o", "json"]].concat());
    serde_json::from_str(&answer).expect("it is JSON")
}

fn produce(addr: &str, topic: &str, lines: &str) {
    let args = ["produce", topic, "-b", addr];
    succeeded(&args, run_with_input(&args, lines));
}

fn consume(addr: &str, topic: &str) -> String {
    stdout_of(&["consume", topic, "-b", addr, "--offset", "start", "-e"])
}

/// Returns the leader of partition 0, waiting until there is one.
fn leader(addr: &str, topic: &str) -> i64 {
    let mut found = None;
    eventually("a leader", || {
        let described = run(&["topic", "describe", topic, "-b", addr, "-o", "json"]);
        let described: Value = serde_json::from_slice(&described.stdout).unwrap_or_default();
        found = described[0]["partitions"][0]["leader"].as_i64();
        found.is_some()
    });
    found.expect("it was waited for")
}

#[test]
fn three_brokers_in_one_process_hold_every_record() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let (broker, all) = three(dir.path());
    produce(&broker.all[1], "greetings", "hello\nworld\n");
    let described = json_of(&["topic", "describe", "greetings", "-b", &broker.all[2]]);
    let partition = &described[0]["partitions"][0];
    assert_eq!(partition["replicas"].as_array().map(Vec::len), Some(3));
    for addr in &broker.all {
        assert_eq!(consume(addr, "greetings"), "hello\nworld\n", "by {addr}");
    }
    let status = json_of(&["cluster", "status", "--wait", "60", "-b", &all]);
    assert_eq!(status["brokers"].as_array().map(Vec::len), Some(3));
    let (code, said) = broker.stop();
    assert_eq!(code, Some(0), "{said}");
    assert!(said.contains("3 brokers in one process"), "{said}");

    let data = |number: u8| crate::harness::text(&dir.path().join(format!("data/node-{number}")));
    let compared = json_of(&["log", "diff", &data(1), &data(2)]);
    let mut partitions = compared["partitions"].as_array().expect("a list").iter();
    let greetings = partitions.find(|one| one["partition"] == "greetings-0");
    let greetings = greetings.expect("both hold it");
    assert_eq!(
        (&greetings["end"], &greetings["difference"]),
        (&json!(2), &json!(null))
    );

    let (broker, all) = three(dir.path());
    assert_eq!(consume(&all, "greetings"), "hello\nworld\n");
    assert_eq!(broker.stop().0, Some(0));
}

#[test]
fn operator_commands_transfer_leadership_and_reassign_replicas() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let (_broker, all) = three(dir.path());
    produce(&all, "t", "1\n2\n");
    let before = leader(&all, "t");
    let (next, number) = (before % 3 + 1, before.to_string());
    let b = ["-b", &all];

    for (to, why) in [("1,2,9", "broker 9 is not"), ("1,2,2", "broker 2 twice")] {
        let reassign = ["cluster", "reassign", "t", "--dry-run", "--to", to];
        let (_, message) = crate::harness::failure_of(&[&reassign[..], &b].concat());
        assert!(message.contains(why), "{message}");
    }

    let drain = [&["cluster", "drain", &number][..], &b].concat();
    let planned = json_of(&[&drain[..], &["--dry-run"]].concat());
    let is_t = |one: &&Value| one["topic"] == "t";
    assert!(
        planned
            .as_array()
            .expect("a list")
            .iter()
            .any(|one| is_t(&one))
    );
    assert_eq!(leader(&all, "t"), before, "a dry run moved it");
    stdout_of(&drain);
    assert_ne!(leader(&all, "t"), before);
    let elected = run(&[&["cluster", "elect"][..], &b].concat());
    let said = String::from_utf8_lossy(&elected.stderr);
    assert!(
        elected.status.success() && said.contains("is drained"),
        "{said}"
    );
    let status = json_of(&[&["cluster", "status", "--wait", "60"][..], &b].concat());
    let index = usize::try_from(before - 1).expect("from 1 on");
    assert_eq!(status["brokers"][index]["state"], "drained", "{status}");
    stdout_of(&[&["cluster", "undrain", &number][..], &b].concat());
    assert_eq!(leader(&all, "t"), before, "it is the first replica");

    let to = next.to_string();
    stdout_of(
        &[
            &["cluster", "transfer-leader", "t", "0", "--to", &to][..],
            &b,
        ]
        .concat(),
    );
    assert_eq!(leader(&all, "t"), next);
    stdout_of(
        &[
            &["cluster", "transfer-leader", "t:0", "--to", &number][..],
            &b,
        ]
        .concat(),
    );
    assert_eq!(leader(&all, "t"), before);
    assert_eq!(
        json_of(&[&["cluster", "elect"][..], &b].concat()),
        json!([])
    );
    assert_eq!(
        stdout_of(&[&["cluster", "elect"][..], &b].concat()),
        "nothing to do: every partition is led by its preferred replica\n"
    );
    assert_eq!(
        stdout_of(&[&["cluster", "reassign", "t", "--cancel"][..], &b].concat()),
        "nothing to cancel: no reassignment of t is in progress\n"
    );

    let two = format!("{next},{before}");
    let reassign = [
        &["cluster", "reassign", "t", "--to", &two, "--wait", "60"][..],
        &b,
    ]
    .concat();
    let (_, message) = failure_of(&[&reassign[..], &["--yes"]].concat());
    assert!(
        message.contains("add `--replication-factor 2`"),
        "{message}"
    );
    let (_, message) = failure_of(&[&reassign[..], &["-r", "3"]].concat());
    assert!(message.contains("--to lists 2 brokers"), "{message}");
    let reassign = [&reassign[..], &["-r", "2"]].concat();
    let (code, message) = failure_of(&reassign);
    assert_eq!(code, Some(2), "{message}");
    let plan = "shrink 1 partition of topic \"t\" from 3 replicas to 2";
    assert!(message.contains(plan), "{message}");
    stdout_of(&[&reassign[..], &["--yes"]].concat());
    let described = json_of(&["topic", "describe", "t", "-b", &all]);
    assert_eq!(
        described[0]["partitions"][0]["replicas"],
        json!([next, before])
    );
    assert_eq!(consume(&all, "t"), "1\n2\n");
    let (_, message) = failure_of(&["cluster", "reassign", "t", "--to", "1,2,3", "-b", &all]);
    assert!(
        message.contains("add `--replication-factor 3`"),
        "{message}"
    );
    let wrong = [&["cluster", "reassign", "t", "--to", "9,1"][..], &b].concat();
    assert_eq!(run(&wrong).status.code(), Some(1));
    let (code, message) = failure_of(&[&["cluster", "drain", "9"][..], &b].concat());
    assert_eq!(code, Some(1));
    assert!(message.contains("broker 9 does not exist"), "{message}");

    stdout_of(&[&["cluster", "drain", &to][..], &b].concat());
    let said = stdout_of(&drain);
    assert!(
        said.ends_with(&format!(
            "broker {before} is drained: it leads only 1 partition with no other live, undrained \
             broker in the ISR: t-0\n"
        )),
        "{said}"
    );
}

#[test]
fn auto_creation_with_too_few_brokers_names_the_replication_factor() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let broker = Broker::start(dir.path(), &["-c", "default.replication.factor=2"]);
    let produced = run_with_input(&["produce", "t", "-b", &broker.all[0]], "a\n");
    let said = String::from_utf8_lossy(&produced.stderr);
    assert!(said.contains("default.replication.factor"), "{said}");
}

/// Opens a pseudoterminal: bytes written to the first end are input at the second. Returns `None`
/// if the system has none, as in a bare chroot.
fn terminal() -> Option<(File, Stdio)> {
    let (mut ours, mut theirs) = (0, 0);
    let none = std::ptr::null_mut();
    // SAFETY: both descriptor pointers are valid during the call; the other arguments may be null.
    let made = unsafe { libc::openpty(&mut ours, &mut theirs, none, none.cast(), none.cast()) };
    if made != 0 {
        return None;
    }
    // SAFETY: both descriptors are new and open, and have no other owner.
    Some(unsafe { (File::from_raw_fd(ours), Stdio::from_raw_fd(theirs)) })
}

#[test]
fn a_broker_is_killed_and_restarted_by_typing_its_id() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let Some((mut keys, typed)) = terminal() else {
        crate::harness::skip("no pseudoterminal is available");
        return;
    };
    let log = Stdio::inherit();
    let broker =
        Broker::start_at_terminal(dir.path(), "127.0.0.1:0", &["--nodes", "3"], log, typed);
    let all = broker.all.join(",");
    produce(&all, "t", "1\n");
    let led = leader(&all, "t");
    let mut lines = "1\n".to_owned();
    let state = || {
        // The command fails while there is no controller.
        let status = run(&["cluster", "status", "-b", &all, "-o", "json"]);
        let status: Value = serde_json::from_slice(&status.stdout).unwrap_or_default();
        let index = usize::try_from(led - 1).expect("from 1 on");
        status["brokers"][index]["state"].clone()
    };
    for round in 2..4 {
        writeln!(keys, "{led}").expect("stdin is open");
        eventually("another leader", || leader(&all, "t") != led);
        produce(&all, "t", &format!("{round}\n"));
        lines.push_str(&format!("{round}\n"));
        assert_eq!(consume(&all, "t"), lines);
        writeln!(keys, "{led}").expect("stdin is open");
        eventually("the killed broker", || state() == "live");
        stdout_of(&["cluster", "status", "--wait", "60", "-b", &all]);
        stdout_of(&["cluster", "elect", "-b", &all]);
        assert_eq!(leader(&all, "t"), led);
    }
    let (code, said) = broker.stop();
    assert_eq!(code, Some(0), "{said}");
    let (dead, back) = (
        format!("Broker {led} was killed."),
        format!("Broker {led} restarted."),
    );
    assert!(said.contains(&dead) && said.contains(&back), "{said}");
}

#[test]
fn errors_name_the_lost_quorum_as_their_cause() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let (typed, mut keys) = std::io::pipe().expect("the system gives a pipe");
    let log = Stdio::inherit();
    let args = ["--nodes", "3"];
    let broker = Broker::start_at_terminal(dir.path(), "127.0.0.1:0", &args, log, typed.into());
    let all = broker.all.join(",");
    // With acks=1 the producer requests no producer id. No broker therefore holds a block of ids,
    // and the surviving broker has none for the last producer below.
    let args = ["produce", "t", "-b", &all, "-a", "1"];
    succeeded(&args, run_with_input(&args, "1\n"));
    // Describing a group creates `__consumer_offsets`.
    let (code, message) = failure_of(&["group", "describe", "g", "-b", &all]);
    assert_eq!(code, Some(1), "{message}");
    let first = leader(&all, "t");
    writeln!(keys, "{first}").expect("stdin is open");
    eventually("another leader", || leader(&all, "t") != first);
    let second = leader(&all, "t");
    writeln!(keys, "{second}").expect("stdin is open");
    let mut status = String::new();
    eventually("the loss of the controller", || {
        // The command may reach the broker that is being killed.
        let output = run(&["cluster", "status", "-b", &all]);
        status = String::from_utf8_lossy(&output.stdout).into_owned();
        status.contains("NO CONTROLLER")
    });
    let output = run(&["cluster", "status", "-b", &all, "-o", "json"]);
    assert_eq!(output.status.code(), Some(1));
    let status: Value = serde_json::from_slice(&output.stdout).expect("it is JSON");
    let unknown = json!({"count": null, "first": null});
    assert_eq!(status["partitions"]["without_leader"], unknown, "{status}");
    let (code, message) = failure_of(&["topic", "create", "u", "-b", &all]);
    assert_eq!(code, Some(5), "{message}");
    assert!(message.contains("highwater: no controller: "), "{message}");

    let (code, message) = failure_of(&["consume", "t", "-b", &all, "--offset", "start", "-e"]);
    assert_eq!(code, Some(3), "{message}");
    let leader = format!("the leader of t-0, broker {second} at ");
    assert!(message.contains(&leader), "{message}");
    let listed = json_of(&["topic", "list", "-b", &all]);
    assert_eq!(listed[0].get("size_bytes"), Some(&Value::Null), "{listed}");
    // At least one of these groups had its coordinator on that broker.
    let is_told = (0..30).any(|number| {
        let group = format!("g{number}");
        let (code, message) = failure_of(&["group", "describe", &group, "-b", &all]);
        let away = format!("the coordinator of group \"{group}\", broker {second} at ");
        code == Some(3) && message.contains(&away)
    });
    assert!(is_told, "no group's coordinator is reported as unreachable");
    let args = ["produce", "t", "-b", &all];
    let output = run_with_input(&args, "2\n");
    let message = String::from_utf8_lossy(&output.stderr);
    assert!(
        message.contains("the cluster has no controller"),
        "{message}"
    );
}

#[test]
fn a_group_member_follows_its_coordinator_and_leader_through_failovers() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let (typed, mut keys) = std::io::pipe().expect("the system gives a pipe");
    let args = "--nodes 3 -c group.initial.rebalance.delay.ms=0 -c offsets.topic.num.partitions=1";
    let (log, args) = (Stdio::inherit(), args.split(' ').collect::<Vec<_>>());
    let broker = Broker::start_at_terminal(dir.path(), "127.0.0.1:0", &args, log, typed.into());
    let all = broker.all.join(",");
    let member_reads = |line: &str| {
        produce(&all, "t", line);
        eventually("the commit", || {
            let listed = run(&["group", "list", "-b", &all, "-o", "json"]);
            serde_json::from_slice::<Value>(&listed.stdout).is_ok_and(|it| it[0]["lag"] == 0)
        });
    };
    produce(&all, "t", "0\n");
    let member = Member::start(&all);
    member_reads("1\n");
    let coordinator = leader(&all, "__consumer_offsets");
    if leader(&all, "t") != coordinator {
        let to = coordinator.to_string();
        stdout_of(&["cluster", "transfer-leader", "t:0", "--to", &to, "-b", &all]);
    }
    // Every broker has the only replica of one partition.
    stdout_of(&["topic", "create", "u", "-p", "3", "-r", "1", "-b", &all]);
    stdout_of(&[
        "group", "reset", "h", "--topic", "u", "--to", "end", "-b", &all,
    ]);
    writeln!(keys, "{coordinator}").expect("stdin is open");
    eventually("another leader", || leader(&all, "t") != coordinator);
    member_reads("2\n");
    assert_eq!(member.stop(libc::SIGTERM), "0\n1\n2\n");
    let groups = json_of(&["group", "list", "-b", &all]);
    assert_eq!(groups[0]["state"], "Empty");
    assert_eq!(groups[1].get("lag"), Some(&Value::Null), "{groups}");
}

#[test]
fn a_dead_broker_can_be_removed_once_it_has_no_replicas() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let (typed, mut keys) = std::io::pipe().expect("the system gives a pipe");
    let (log, args) = (Stdio::inherit(), ["--nodes", "3"]);
    let broker = Broker::start_at_terminal(dir.path(), "127.0.0.1:0", &args, log, typed.into());
    let all = broker.all.join(",");
    produce(&all, "t", "1\n");
    let gone = leader(&all, "t");
    let number = gone.to_string();
    let remove = ["cluster", "remove", &number, "-b", &all];
    let (code, message) = failure_of(&remove);
    assert_eq!(code, Some(1), "{message}");
    assert!(
        message.contains("holds replicas of t: reassign"),
        "{message}"
    );

    writeln!(keys, "{gone}").expect("stdin is open");
    eventually("another leader", || leader(&all, "t") != gone);
    let waited = run(&["cluster", "status", "--wait", "1", "-b", &all]);
    assert_eq!(waited.status.code(), Some(5), "a replica is missing");

    // A replica that is being added does not count for min.insync.replicas, which is 2.
    stdout_of(&["topic", "create", "grows", "-r", "1", "-b", &all]);
    let both = format!("{},{number}", leader(&all, "grows"));
    stdout_of(&[
        "cluster", "reassign", "grows", "--to", &both, "-r2", "-b", &all,
    ]);
    let status = run(&["cluster", "status", "-b", &all, "-o", "json"]);
    assert_eq!(status.status.code(), Some(1), "a broker is down");
    let status: Value = serde_json::from_slice(&status.stdout).expect("it is JSON");
    let partitions = &status["partitions"];
    let under_replicated = partitions["under_replicated"]["first"].to_string();
    assert!(!under_replicated.contains("grows"), "{partitions}");
    assert_eq!(partitions["moving"]["first"], json!(["grows-0"]));
    assert_eq!(partitions["under_min_in_sync"]["count"], 0, "{partitions}");
    stdout_of(&["cluster", "reassign", "grows", "--cancel", "-b", &all]);

    let others = (1..=3).filter(|id| *id != gone).map(|id| id.to_string());
    let others = others.collect::<Vec<_>>().join(",");
    let reassign = [
        "cluster", "reassign", "t", "--to", &others, "-r2", "--wait", "--yes", "-b", &all,
    ];
    stdout_of(&reassign);
    stdout_of(&remove);
    let status = json_of(&["cluster", "status", "--wait", "60", "-b", &all]);
    assert_eq!(
        status["brokers"].as_array().map(Vec::len),
        Some(2),
        "{status}"
    );
}

#[test]
fn a_cluster_node_started_without_its_peers_is_rejected() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    three(dir.path()).0.stop();
    let moved = dir.path().join("moved");
    fs::rename(dir.path().join("data/node-1"), &moved).expect("it is not in use");
    let moved = crate::harness::text(&moved);
    let (code, message) = failure_of(&["start", "--kafka", "127.0.0.1:0", "--data-dir", &moved]);
    assert_eq!(code, Some(1), "{message}");
    assert!(
        message.contains("--node-id N --cluster 1@127.0.0.1:"),
        "{message}"
    );
}

#[test]
fn a_node_without_a_quorum_logs_the_missing_nodes_and_exits_on_a_signal() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let path = dir.path().join("log");
    let log = File::create(&path).expect("it can be created");
    let nodes = nodes_at(&reserved_addresses::<3>());
    let [addr] = reserved_addresses();
    let mut command = crate::harness::highwater(&["start", "--ephemeral", "--kafka", &addr]);
    command.args(["--node-id", "1", "--cluster", &nodes]);
    let mut child = command.stderr(log).spawn().expect("the binary starts");
    eventually("a line about another node", || {
        let ended = child.try_wait().expect("it is our child");
        assert!(ended.is_none(), "it ended: {ended:?}");
        let said = fs::read_to_string(&path).unwrap_or_default();
        said.contains("waiting for node")
    });
    let (code, message) = failure_of(&["cluster", "status", "--wait", "1", "-b", &addr]);
    assert_eq!(code, Some(3), "{message}");
    assert!(
        message.contains("closes connections immediately"),
        "{message}"
    );
    let pid = libc::pid_t::try_from(child.id()).expect("a valid pid");
    // SAFETY: `kill` takes no pointers, and the child has not been reaped, so its pid is valid.
    assert_eq!(unsafe { libc::kill(pid, libc::SIGTERM) }, 0);
    assert!(child.wait().expect("it is our child").success());
}

/// Formats `addresses` as the value of `--cluster`, with node ids from 1.
fn nodes_at(addresses: &[String]) -> String {
    let nodes = addresses.iter().zip(1..);
    let nodes = nodes.map(|(addr, number)| format!("{number}@{addr}"));
    nodes.collect::<Vec<_>>().join(",")
}

#[test]
fn a_node_whose_disk_is_lost_comes_back_at_another_address() {
    let root = tempfile::tempdir().expect("a temporary directory");
    let [one, two, three, other] = reserved_addresses();
    let old = nodes_at(&[one.clone(), two, three.clone()]);
    let new = nodes_at(&[one, other, three]);
    let start = |number: usize, nodes: &str| {
        let dir = root.path().join(number.to_string());
        fs::create_dir_all(&dir).expect("a directory");
        let number = number.to_string();
        Broker::start(&dir, &["--node-id", &number, "--cluster", nodes])
    };
    let mut nodes: Vec<Option<Broker>> = std::thread::scope(|scope| {
        let (start, old) = (&start, &old);
        let starting = [1, 2, 3].map(|number| scope.spawn(move || start(number, old)));
        starting.map(|node| node.join().ok()).into()
    });
    let all = |nodes: &[Option<Broker>]| {
        let addresses = nodes.iter().flatten().map(|node| node.addr.clone());
        addresses.collect::<Vec<_>>().join(",")
    };
    let settled = |nodes: &[Option<Broker>]| {
        stdout_of(&["cluster", "status", "--wait", "60", "-b", &all(nodes)]);
    };
    settled(&nodes);
    produce(&all(&nodes), "t", "1\n2\n");
    nodes[1].take().expect("it runs").kill();
    fs::remove_dir_all(root.path().join("2")).expect("it is not in use");
    nodes[1] = Some(start(2, &new));
    settled(&nodes);
    // The other nodes restart with the old list, which has the wrong address for node 2.
    for number in [1, 3] {
        nodes[number - 1].take().expect("it runs").stop();
        nodes[number - 1] = Some(start(number, &old));
        settled(&nodes);
    }
    assert_eq!(consume(&all(&nodes), "t"), "1\n2\n");
}
