//! The API of brokers, topics and groups.

use super::*;
use crate::harness::{run_with_input, succeeded};

/// The keys of a JSON object, sorted.
fn keys(object: &Value) -> String {
    let object = object.as_object().expect("an object");
    let mut keys: Vec<_> = object.keys().map(String::as_str).collect();
    keys.sort_unstable();
    keys.join(" ")
}

#[test]
fn every_process_describes_the_cluster_also_while_another_is_paused() {
    let root = tempfile::tempdir().expect("a temporary directory");
    let [one, two, three, http @ ..] = reserved_addresses::<6>();
    let nodes = format!("1@{one},2@{two},3@{three}");
    let start = |id: usize| {
        let (dir, addr, id) = (
            root.path().join(id.to_string()),
            &http[id - 1],
            id.to_string(),
        );
        fs::create_dir(&dir).expect("a directory");
        Broker::start(
            &dir,
            &["--node-id", &id, "--cluster", &nodes, "--http", addr],
        )
    };
    let brokers = thread::scope(|scope| {
        let starting = [1, 2, 3].map(|id| scope.spawn(move || start(id)));
        starting.map(|it| it.join().expect("it starts"))
    });
    let get = |at: usize, path: &str| HttpClient::new(&http[at]).get(path, &[]).json();
    eventually("three brokers", || {
        let cluster = get(0, "/api/cluster");
        (0..3).all(|at| cluster["brokers"][at]["state"] == "up")
    });
    let run = |line: &str, input: &str| {
        let args: Vec<_> = line.split(' ').chain(["-b", &brokers[0].addr]).collect();
        succeeded(&args, run_with_input(&args, input));
    };
    run("topic create orders -p 1 -r 3", "");
    run("produce orders", "a\nb\nc\n");
    run("group reset a/b&c --topic orders --to start", "");

    let (topic, group) = ("/api/topic?name=orders", "/api/group?name=a%2Fb%26c");
    for at in 0..3 {
        eventually("the topic", || {
            get(at, "/api/topics")["topics"][1]["records"] == 3
        });
        eventually("the replicas", || {
            let replicas = get(at, topic)["partitions"][0]["replicas"].take();
            (0..3).all(|at| replicas[at]["log_end"] == 3)
        });
        eventually("the lag", || {
            get(at, "/api/groups")["groups"][0]["lag"] == 3
        });
        eventually("the age", || {
            get(at, group)["lag_seconds"].as_f64() > Some(0.0)
        });
    }
    let cluster = get(0, "/api/cluster");
    assert_eq!(
        keys(&cluster),
        "brokers cluster_id controller groups health is_restricted last_backup_ms offline partitions rights \
         time_ms topics under_min_isr under_replicated upgrade"
    );
    assert_eq!(
        keys(&cluster["brokers"][0]["status"]),
        "disk_free_bytes disk_total_bytes fsync_count fsync_seconds is_disk_full kafka log_bytes memory \
         mqtt started_ms time_ms version"
    );

    brokers[2].send(libc::SIGSTOP);
    let paused = get(0, "/api/cluster")["brokers"][2].take();
    assert!(
        paused["state"] == "unreachable" || paused["state"] == "fenced",
        "{paused}"
    );
    assert_eq!(paused["status"], Value::Null);
    let replicas = get(0, topic)["partitions"][0]["replicas"].take();
    let replica = (0..3).map(|at| &replicas[at]).find(|it| it["broker"] == 3);
    assert_eq!(replica.expect("it is assigned")["log_end"], Value::Null);
    eventually("the lag after a failover", || get(1, group)["lag"] == 3);
}

#[test]
fn a_topic_or_group_is_forbidden_before_it_is_not_found() {
    let (site, client) = Site::secured("");
    site.set_password("ann", "secret");
    let token = bearer(&log_in(&client, "ann", "secret"));
    for kind in ["topic", "group"] {
        let get = |query: &str| client.get(&format!("/api/{kind}{query}"), &[&token]);
        get("").assert_error(400, "`name`");
        get("?name=x").assert_error(403, &format!("DESCRIBE on the {kind} `x`"));
        site.admin(&format!("acl allow ann describe {kind}:x"));
        get("?name=x").assert_error(404, "does not exist");
    }
}
