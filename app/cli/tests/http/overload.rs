//! Clients that flood the listener or do not read its responses do not block others.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use super::*;
use crate::harness::{run_with_input, succeeded};

/// Half of them exceed the permits of any kind, and all are within the connection limit.
const ATTACKERS: usize = 140;

fn assert_all_are_served(client: &HttpClient) {
    let (token, password) = (
        bearer(&log_in(client, "ann", "secret")),
        basic("ann", "secret"),
    );
    for path in ["/metrics", "/api/topics"] {
        for login in [&token, &password] {
            assert_eq!(client.get(path, &[login]).status, 200, "{path} {login}");
        }
    }
}

#[test]
fn wrong_passwords_on_any_path_do_not_lock_out_valid_ones() {
    let (site, client) = Site::secured("-c connection.failed.authentication.delay.ms=500");
    site.set_password("ann", "secret");
    site.admin("acl allow ann describe cluster");
    let wrong = basic("ann", "wrong");
    let (is_done, started) = (AtomicBool::new(false), AtomicUsize::new(0));
    let attack = |at: usize| {
        started.fetch_add(1, Ordering::Relaxed);
        // The bound ends the threads if the test fails.
        for _ in (0..100).take_while(|_| !is_done.load(Ordering::Relaxed)) {
            let response = match at % 4 {
                0 => log_in(&client, "ann", "wrong"),
                1 => client.get("/api/topics", &[&wrong]),
                _ => client.get("/metrics", &[&wrong]),
            };
            assert_eq!(response.status, 401);
        }
    };
    thread::scope(|scope| {
        for at in 0..ATTACKERS {
            scope.spawn(move || attack(at));
        }
        eventually("the flood", || started.load(Ordering::Relaxed) == ATTACKERS);
        assert_all_are_served(&client);
        is_done.store(true, Ordering::Relaxed);
    });
}

#[test]
fn unread_responses_hold_no_permit_and_the_oldest_is_dropped_at_the_byte_limit() {
    let (dir, [addr]) = (
        tempfile::tempdir().expect("a directory"),
        reserved_addresses(),
    );
    let mut command = Broker::command(dir.path(), "127.0.0.1:0", &["--http", &addr]);
    command.args(["-c", "memory.limit=128MiB"]);
    // This leaves 16 connections and 4 concurrent API requests.
    crate::limits::limit(&mut command, libc::RLIMIT_NOFILE, 256);
    let broker = Broker::launch(command, dir.path()).expect("the broker starts");
    let (client, args) = (HttpClient::new(&addr), ["produce", "t", "-b", &broker.addr]);
    // JSON doubles each tab, so a response has 12 MB: more than a socket buffers.
    let records = format!("{}\n", "\t".repeat(1_000_000)).repeat(6);
    succeeded(&args, run_with_input(&args, &records));
    let request = "GET /api/records?topic=t&from=start&full=true HTTP/1.1\r\n\
                   Host: localhost\r\nConnection: close\r\n\r\n";
    let unread = [(); 6].map(|()| {
        let (mut socket, mut status) = (client.connect().expect("the port is open"), [0; 12]);
        socket.write_all(request.as_bytes()).expect("it is open");
        socket.read_exact(&mut status).expect("the response starts");
        assert_eq!(&status, b"HTTP/1.1 200");
        socket
    });
    for path in ["/api/session", "/api/topics", "/metrics"] {
        assert_eq!(client.get(path, &[]).status, 200, "{path}");
    }
    let is_complete = unread.map(|mut socket| {
        let mut bytes = Vec::new();
        socket.read_to_end(&mut bytes).is_ok() && bytes.ends_with(b"}")
    });
    assert_eq!(is_complete, [false, true, true, true, true, true]);
}

#[test]
fn one_users_long_polls_bodies_and_connections_leave_room_for_others() {
    let (site, _) = Site::secured(
        "--http 127.0.0.1:0 -c listener.security.protocol.map=HTTPS:SASL_SSL,HTTP:SASL_PLAINTEXT",
    );
    let client = HttpClient::new(site.ready["http"].as_str().expect("an address"));
    for user in ["ann", "eve"] {
        site.set_password(user, "secret");
        site.admin(&format!("acl allow {user} read topic:t"));
    }
    site.admin("acl allow ann describe cluster");
    site.admin("topic create t");
    let [ann, eve] = ["ann", "eve"].map(|it| bearer(&log_in(&client, it, "secret")));
    let send = |request: String| {
        let mut socket = client.connect().expect("the port is open");
        socket.write_all(request.as_bytes()).expect("it is open");
        socket
    };
    let keep_alive = |login: &str| {
        let mut socket = send(format!("GET /api/session HTTP/1.1\r\n{login}\r\n\r\n"));
        socket.read_exact(&mut [0]).expect("a response");
        socket
    };
    let mut oldest = keep_alive(&ann);
    let mut flood = Vec::from_iter((0..300).map(|_| keep_alive(&eve)));
    eventually("the limit on API requests", || {
        flood.extend(
            [
                format!(
                    "GET /api/records?topic=t&from=end&wait_ms=10000 HTTP/1.1\r\n{eve}\r\n\r\n"
                ),
                format!(
                    "POST /api/records HTTP/1.1\r\n{eve}\r\n{JSON}\r\nContent-Length: 9\r\n\r\n"
                ),
            ]
            .map(send),
        );
        client.get("/api/topics", &[&eve]).status == 429
    });
    assert_all_are_served(&client);
    for path in ["/live", "/ready", "/api/records?topic=t"] {
        assert_eq!(client.get(path, &[&ann]).status, 200, "{path}");
    }
    let mut responses = String::new();
    oldest
        .write_all(b"GET /live HTTP/1.1\r\nConnection: close\r\n\r\n")
        .expect("it is open");
    oldest.read_to_string(&mut responses).expect("it is open");
    assert_eq!(responses.matches("200 OK").count(), 2, "{responses}");
    let metrics = client.get("/metrics", &[&ann]).body;
    for resource in ["http_connections", "http_requests"] {
        assert!(
            metrics
                .lines()
                .any(|it| it.contains(resource) && it.contains("User:eve")),
            "{resource}"
        );
    }
}
