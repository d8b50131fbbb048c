//! `highwater cluster recover` on the data directories of separate broker processes.

use std::{fs, thread};

use crate::harness::{
    Broker, failure_of, reserved_addresses, run_with_input, stdout_of, succeeded, text,
};

struct Nodes {
    dir: tempfile::TempDir,
    list: String,
}

impl Nodes {
    fn path(&self, name: &str) -> String {
        text(&self.dir.path().join(name))
    }

    fn start<const N: usize>(&self, ids: [&str; N]) -> [Broker; N] {
        let start = |id| {
            let dir = self.dir.path().join(id);
            fs::create_dir_all(&dir).expect("it can be created");
            Broker::start(&dir, &["--node-id", id, "--cluster", &self.list])
        };
        thread::scope(|scope| {
            ids.map(|id| scope.spawn(move || start(id)))
                .map(|it| it.join().expect("it starts"))
        })
    }
}

/// Starts three brokers. The group `g` has read "a" from the topic `t`, but not "b".
fn cluster() -> (Nodes, [Broker; 3]) {
    let [first, second, third] = reserved_addresses();
    let nodes = Nodes {
        dir: tempfile::tempdir().expect("a temporary directory"),
        list: format!("1@{first},2@{second},3@{third}"),
    };
    let brokers = nodes.start(["1", "2", "3"]);
    produce(&brokers[0], "a\n");
    assert_eq!(consume(&brokers[0]), "a\n");
    produce(&brokers[0], "b\n");
    await_health(&brokers[0]);
    (nodes, brokers)
}

fn produce(broker: &Broker, lines: &str) {
    let args = ["produce", "t", "-b", &broker.addr];
    succeeded(&args, run_with_input(&args, lines));
}

fn consume(broker: &Broker) -> String {
    stdout_of(&[
        "consume",
        "t",
        "-g",
        "g",
        "--offset",
        "start",
        "-e",
        "-b",
        &broker.addr,
    ])
}

fn await_health(broker: &Broker) -> String {
    stdout_of(&[
        "cluster",
        "status",
        "--wait",
        "60",
        "-o",
        "json",
        "-b",
        &broker.addr,
    ])
}

#[test]
fn a_cluster_is_recovered_from_one_disk_and_grows_back() {
    let (nodes, brokers) = cluster();
    let (old, data) = (nodes.path("1/data"), nodes.path("3/data"));
    let recover = ["cluster", "recover", &data, "--yes"];
    let (_, running) = failure_of(&recover);
    assert!(running.contains("is in use by process"), "{running}");
    drop(brokers);
    let (_, unconfirmed) = failure_of(&recover[..3]);
    assert!(unconfirmed.contains("--yes"), "{unconfirmed}");

    let report = stdout_of(&recover);

    assert!(report.contains("Lost:          nodes 1, 2"), "{report}");
    let [survivor] = nodes.start(["3"]);
    produce(&survivor, "c\n");
    assert_eq!(consume(&survivor), "b\nc\n");
    let (_, status) = failure_of(&["cluster", "status", "-b", &survivor.addr]);
    assert!(status.contains("under-replicated"), "{status}");
    let start = ["start", "--kafka", "127.0.0.1:0", "--data-dir", &old];
    let (code, rejected) =
        failure_of(&[&start[..], &["--node-id", "1", "--cluster", &nodes.list]].concat());
    assert_eq!(code, Some(1), "{rejected}");
    assert!(
        rejected.contains("recovered without this node"),
        "{rejected}"
    );

    for id in ["1", "2"] {
        fs::remove_dir_all(nodes.path(id)).expect("it exists");
    }
    let [first, _second] = nodes.start(["1", "2"]);
    await_health(&first);
    survivor.stop();
    let all = stdout_of(&["consume", "t", "--offset", "start", "-e", "-b", &first.addr]);
    assert_eq!(all, "a\nb\nc\n");
}

#[test]
fn survivors_on_separate_machines_exchange_inventories() {
    let (nodes, brokers) = cluster();
    drop(brokers);
    let dirs = ["2/data", "3/data"].map(|it| nodes.path(it));
    let files = ["2.inv", "3.inv"].map(|it| nodes.path(it));

    for (dir, file) in dirs.iter().zip(&files) {
        stdout_of(&["cluster", "recover", dir, "--export", file]);
    }
    for dir in &dirs {
        let report = stdout_of(&[
            "cluster", "recover", dir, "--yes", "--with", &files[0], &files[1],
        ]);
        assert!(report.contains("should need no recovery"), "{report}");
    }

    let [second, third] = nodes.start(["2", "3"]);
    produce(&second, "c\n");
    assert_eq!(consume(&third), "b\nc\n");
}
