//! Commands that wait, while the controller is killed.

use std::time::Duration;
use std::{fs, thread};

use serde_json::Value;

use crate::harness::{Broker, eventually, reserved_addresses, run_with_input, succeeded};

/// Three nodes. The topic `t` has one replica, which is not on the controller.
struct Nodes {
    controller: Broker,
    /// With their ids; the first has the replica.
    others: Vec<(u64, Broker)>,
    _root: tempfile::TempDir,
}

fn start() -> Nodes {
    let root = tempfile::tempdir().expect("a temporary directory");
    let [one, two, three] = reserved_addresses();
    let cluster = format!("1@{one},2@{two},3@{three}");
    let start = &|id: u64| {
        let dir = root.path().join(id.to_string());
        fs::create_dir(&dir).expect("a directory");
        (
            id,
            Broker::start(&dir, &["--node-id", &id.to_string(), "--cluster", &cluster]),
        )
    };
    let mut others = Vec::from(thread::scope(|scope| {
        let starting = [1, 2, 3].map(|id| scope.spawn(move || start(id)));
        starting.map(|node| node.join().expect("it starts"))
    }));
    let status = ok(&others[0].1.addr, "cluster status --wait 60 -o json");
    let status: Value = serde_json::from_str(&status).expect("it is JSON");
    let at = others
        .iter()
        .position(|(id, _)| status["controller"] == *id);
    let (_, controller) = others.remove(at.expect("there is a controller"));
    ok(&controller.addr, "topic create t -r 1");
    ok(
        &controller.addr,
        &format!("cluster reassign t --to {} --wait", others[0].0),
    );
    Nodes {
        controller,
        others,
        _root: root,
    }
}

fn ok(addr: &str, line: &str) -> String {
    let args = Vec::from_iter(line.split(' ').chain(["-b", addr]));
    succeeded(&args, run_with_input(&args, ""))
}

#[test]
fn a_reassignment_is_awaited_and_its_throttle_removed_across_a_failover() {
    let nodes = start();
    let (target, survivor) = (nodes.others[1].0, &nodes.others[0].1.addr);
    ok(survivor, "bench produce --topic t --size 24MiB");
    let addr = nodes.controller.addr.clone();
    let line = format!("cluster reassign t --to {target} --wait 2m --throttle 1KiB");
    let command = thread::spawn(move || ok(&addr, &line));
    eventually("the reassignment", || {
        !ok(survivor, "cluster reassign t --cancel --dry-run").contains("nothing to cancel")
    });
    assert!(ok(survivor, "topic describe t").contains("throttled"));
    nodes.controller.kill();
    ok(survivor, "cluster reassign t --cancel --dry-run");
    assert!(!command.is_finished());
    let rates = ["leader", "follower"].map(|it| format!("{it}.replication.throttled.rate"));
    ok(
        survivor,
        &format!("config set {}=1GiB {}=1GiB", rates[0], rates[1]),
    );
    command.join().expect("the command succeeds");
    let get = format!("config get --broker {target} {}", rates.join(" "));
    eventually("the removal of the throttle", || {
        !ok(survivor, "topic describe t").contains("throttled")
            && !ok(survivor, &get).contains("dynamic")
    });
}

#[test]
fn commands_outlast_a_long_controller_election() {
    let nodes = start();
    let ((leader, connected), (_, paused)) = (&nodes.others[0], &nodes.others[1]);
    paused.send(libc::SIGSTOP);
    nodes.controller.kill();
    thread::scope(|scope| {
        for line in [
            format!("cluster reassign t --to {leader} --wait --throttle 1MiB"),
            "map set a/# a".to_owned(),
        ] {
            scope.spawn(move || ok(&connected.addr, &line));
        }
        // Longer than a single request waits for a controller.
        thread::sleep(Duration::from_secs(14));
        paused.send(libc::SIGCONT);
    });
}
