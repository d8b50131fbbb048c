//! The HTTP listener, against the binary: browser security, logins, limits and probes.

mod audit;
mod cluster_view;
mod overload;
mod records;

use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::Stdio;
use std::time::{Duration, Instant};
use std::{fs, thread};

use base64::prelude::{BASE64_STANDARD, Engine};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::harness::http::{HttpClient, JSON, Response};
use crate::harness::{Broker, failure_of, reserved_addresses, stdout_of, text};

/// How long to wait for something that is slow on a loaded machine.
const LIMIT: Duration = Duration::from_secs(60);

/// A broker that runs in a temporary directory.
struct Site {
    broker: Broker,
    ready: Value,
    dir: TempDir,
}

impl Site {
    /// Without TLS and logins. `more` is split at spaces.
    fn open(more: &str) -> (Self, HttpClient) {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let site = Self::start(dir, &format!("--http 127.0.0.1:0 {more}"));
        let client = HttpClient::new(site.ready["http"].as_str().expect("an address"));
        (site, client)
    }

    /// With the settings of `secure init`.
    fn secured(more: &str) -> (Self, HttpClient) {
        let dir = tempfile::tempdir().expect("a temporary directory");
        stdout_of(&["secure", "init", &text(dir.path())]);
        let listeners = "--mqtt-tls 127.0.0.1:0 --https 127.0.0.1:0";
        let site = Self::start(dir, &format!("--config broker.toml {listeners} {more}"));
        let client = site.https(None);
        (site, client)
    }

    fn start(dir: TempDir, args: &str) -> Self {
        Self::start_with_log(dir, args, Stdio::inherit())
    }

    fn start_with_log(dir: TempDir, args: &str, log: Stdio) -> Self {
        let args: Vec<_> = args.split_whitespace().collect();
        let mut command = Broker::command(dir.path(), "127.0.0.1:0", &args);
        command.current_dir(&dir).stderr(log);
        let broker = Broker::launch(command, dir.path()).expect("the broker starts");
        let ready = fs::read(dir.path().join("ready.json")).expect("it is ready");
        let ready = serde_json::from_slice(&ready).expect("it is JSON");
        Self { broker, ready, dir }
    }

    fn https(&self, certificate: Option<&str>) -> HttpClient {
        let addr = self.ready["https"].as_str().expect("an address");
        HttpClient::with_tls(addr, self.dir.path(), certificate)
    }

    fn admin(&self, line: &str) {
        let login = text(&self.dir.path().join("client.properties"));
        let login = ["--client-config", &login, "-b", &self.broker.addr];
        stdout_of(&line.split(' ').chain(login).collect::<Vec<_>>());
    }

    fn set_password(&self, user: &str, password: &str) {
        let file = self.dir.path().join("new.password");
        fs::write(&file, password).expect("it is writable");
        self.admin(&format!(
            "user set {user} --new-password-file {}",
            text(&file)
        ));
    }
}

fn eventually(what: &str, mut holds: impl FnMut() -> bool) {
    let began = Instant::now();
    while !holds() {
        assert!(began.elapsed() < LIMIT, "timed out waiting for {what}");
        thread::sleep(Duration::from_millis(5));
    }
}

fn log_in(client: &HttpClient, user: &str, password: &str) -> Response {
    let body = json!({"user": user, "password": password});
    client.post("/api/login", &[JSON], &body.to_string())
}

fn bearer(login: &Response) -> String {
    let token = login.json()["token"].take();
    format!("Authorization: Bearer {}", token.as_str().expect("a token"))
}

fn basic(user: &str, password: &str) -> String {
    let encoded = BASE64_STANDARD.encode(format!("{user}:{password}"));
    format!("Authorization: Basic {encoded}")
}

fn user_of(client: &HttpClient, headers: &[&str]) -> Value {
    client.get("/api/session", headers).json()["user"].take()
}

/// Whether a probe gets 503 with the reason `code`.
fn fails_with(client: &HttpClient, path: &str, code: &str) -> bool {
    client.send("GET", path, &[], "").is_ok_and(|response| {
        let reasons = response.json()["reasons"].take();
        let mut reasons = reasons.as_array().expect("a list").iter();
        response.status == 503 && reasons.any(|reason| reason["code"] == code)
    })
}

#[test]
fn each_of_three_brokers_serves_the_probes_and_is_in_the_banner() {
    let (site, _) = Site::open("--nodes 3");
    let addresses = site.ready["http_brokers"].as_array().expect("a list");
    let (mut urls, ok) = (Vec::new(), json!({"status": "ok", "reasons": []}));
    for (addr, id) in addresses.iter().zip(1..) {
        let client = HttpClient::new(addr.as_str().expect("an address"));
        let mut health = ok.clone();
        health["tolerated_failures"] = json!({"quorum": 1, "writes": 1});
        for (path, expected) in [("/live", &ok), ("/ready", &ok), ("/health", &health)] {
            eventually(path, || client.get(path, &[]).json() == *expected);
        }
        assert_eq!(client.get("/api/session", &[]).json()["broker"], id);
        urls.push(format!("Console  http://{}", client.addr));
    }
    let (code, banner) = site.broker.stop();
    assert_eq!((code, urls.len()), (Some(0), 3));
    assert!(urls.iter().all(|url| banner.contains(url)), "{banner}");
}

#[test]
fn every_error_is_json_and_every_response_has_the_security_headers() {
    let (_site, client) = Site::open("");
    let large = " ".repeat((2 << 20) + 1);
    for (method, path, body, status, expected) in [
        ("GET", "/nothing", "", 404, "no such path"),
        ("GET", "/../Cargo.toml", "", 404, "no such path"),
        ("GET", "/api/nothing", "", 404, "no such path"),
        ("POST", "/live", "", 405, "only GET"),
        ("GET", "/api/login", "", 405, "Method Not Allowed"),
        ("POST", "/api/login", "{", 400, "JSON"),
        ("POST", "/api/login", "{}", 422, "missing field `user`"),
        ("POST", "/api/records", &large, 413, "2097152 bytes"),
    ] {
        let response = client.send(method, path, &[JSON], body).expect(path);
        response.assert_error(status, expected);
        assert_eq!(response.header("cache-control"), Some("no-store"));
        assert_eq!(response.header("x-content-type-options"), Some("nosniff"));
        let resource_policy = response.header("cross-origin-resource-policy");
        assert_eq!(resource_policy, Some("same-origin"));
    }
}

#[test]
fn the_console_has_a_content_security_policy_and_is_revalidated() {
    let (_site, client) = Site::open("");
    let page = client.get("/", &[]);
    assert_eq!(page.body, include_str!("../../http/console/index.html"));
    assert_eq!(
        page.header("content-type"),
        Some("text/html; charset=utf-8")
    );
    let policy = page.header("content-security-policy").expect("a policy");
    assert!(policy.starts_with("default-src 'none'; script-src 'self';"));
    let cached = format!("If-None-Match: {}", page.header("etag").expect("an ETag"));
    assert_eq!(client.get("/", &[&cached]).status, 304);
    assert_eq!(client.get("/", &["If-None-Match: \"old\""]).status, 200);
}

#[test]
fn a_page_from_another_origin_can_neither_read_nor_post() {
    let (_site, client) = Site::open("");
    for foreign in [
        "Origin: http://attacker.example",
        "Origin: http://127.0.0.1:1",
        "Origin: null",
        "Sec-Fetch-Site: cross-site",
        "Sec-Fetch-Site: same-site",
    ] {
        for (method, path) in [
            ("GET", "/api/session"),
            ("GET", "/metrics"),
            ("GET", "/health"),
            ("POST", "/api/logout"),
            ("OPTIONS", "/api/records"),
        ] {
            let response = client.send(method, path, &[JSON, foreign], "").expect(path);
            response.assert_error(403, "another origin");
            assert!(!response.head.contains("access-control"), "{response:?}");
        }
    }
    let own = format!("Origin: http://{}", client.addr);
    assert_eq!(client.post("/api/logout", &[JSON, &own], "").status, 204);
    let form = client.post("/api/logout", &["Content-Type: text/plain"], "{}");
    form.assert_error(415, "application/json");
    let link = ["Sec-Fetch-Site: cross-site", "Sec-Fetch-Dest: document"];
    assert_eq!(client.get("/", &link).status, 200);
    assert_eq!(client.get("/api/session", &link).status, 403);
}

#[test]
fn without_a_login_only_known_host_names_are_accepted() {
    let (_site, client) = Site::open("-c http.allowed.hosts=ops.example -a kafka.example:1");
    for host in [
        "localhost:9640",
        "[::1]:1",
        "192.0.2.1",
        "OPS.example.:80",
        "kafka.example",
    ] {
        let response = client.get("/api/session", &[&format!("Host: {host}")]);
        assert_eq!(response.status, 200, "{host}");
    }
    for host in [
        "attacker.example:9640",
        "127.0.0.1.attacker.example",
        "x.ops.example",
        // A private name is accepted only on connections that are not to loopback.
        "homeassistant.local",
    ] {
        let (origin, host) = (format!("Origin: http://{host}"), format!("Host: {host}"));
        let rebound = [&host, &origin, "Sec-Fetch-Site: same-origin"];
        for path in ["/", "/api/session", "/metrics"] {
            client
                .get(path, &rebound)
                .assert_error(403, "http.allowed.hosts");
        }
        assert_eq!(client.get("/ready", &[&host]).status, 200);
    }
}

#[test]
fn the_console_can_be_read_only_or_off() {
    let (_site, client) = Site::open("-c console.mode=read");
    assert_eq!(client.get("/api/session", &[]).json()["mode"], "read");
    client
        .post("/api/records", &[JSON], "{}")
        .assert_error(403, "console.mode=read");
    assert_eq!(client.post("/api/logout", &[JSON], "").status, 204);
    let (_site, client) = Site::open("-c console.mode=off");
    for path in ["/", "/api/session"] {
        client.get(path, &[]).assert_error(404, "console.mode=off");
    }
    assert_eq!(client.get("/health", &[]).status, 200);
}

#[test]
fn a_token_lasts_until_logout_or_a_change_of_the_password() {
    let (site, client) = Site::secured("");
    site.set_password("ann", "a:b");
    let session = client.get("/api/session", &[]).json();
    assert_eq!(
        (&session["login_required"], &session["user"]),
        (&json!(true), &Value::Null)
    );
    let rejected = client.get("/api/topics", &[]);
    rejected.assert_error(401, "Log in");
    assert_eq!(
        rejected.header("www-authenticate"),
        Some("Bearer realm=\"highwater\"")
    );
    for user in ["ann", "absent"] {
        log_in(&client, user, "wrong").assert_error(401, "Invalid user name or password");
    }
    client
        .get("/api/topics", &[&basic("ann", "wrong")])
        .assert_error(401, "Invalid");
    assert_eq!(user_of(&client, &[&basic("ann", "a:b")]), "ann");

    let [first, second] = [(); 2].map(|()| bearer(&log_in(&client, "ann", "a:b")));
    assert_eq!(user_of(&client, &[&first, "Host: any.example"]), "ann");
    assert_eq!(client.post("/api/logout", &[JSON, &first], "").status, 204);
    client
        .get("/api/topics", &[&first])
        .assert_error(401, "session has ended");
    assert_eq!(user_of(&client, &[&second]), "ann");
    site.set_password("ann", "another");
    client
        .get("/api/topics", &[&second])
        .assert_error(401, "session has ended");
}

#[test]
fn a_request_in_progress_does_not_outlast_its_user() {
    let (site, client) = Site::secured("-c console.mode=admin");
    site.admin("acl allow ann all cluster topic:t");
    site.admin("topic create t");
    site.set_password("ann", "a long password");
    let token = bearer(&log_in(&client, "ann", "a long password"));
    let body = r#"{"name": "ann", "password": "a long password"}"#;
    let begin = |line: &str, len: usize| {
        let mut stream = client.stream().expect("it listens");
        write!(stream, "{line} HTTP/1.1\r\nHost: localhost\r\n{token}\r\n{JSON}\r\nContent-Length: {len}\r\n\r\n").expect("it is open");
        stream.flush().expect("it is open");
        stream
    };
    let mut change = begin("POST /api/admin/users/set", body.len());
    let poll = begin("GET /api/records?topic=t&from=end&wait_ms=10000", 0);
    assert_eq!(user_of(&client, &[&token]), "ann");
    site.admin("user delete ann --yes");
    // On a slow machine, the broker has already rejected the token.
    let _ = change.write_all(body.as_bytes());
    for mut stream in [change, poll] {
        let mut status = [0; 12];
        stream.read_exact(&mut status).expect("it responds");
        assert_eq!(&status, b"HTTP/1.1 401");
    }
}

#[test]
fn metrics_need_describe_on_the_cluster_and_probes_need_no_login() {
    let (site, client) = Site::secured("");
    for path in ["/", "/live", "/ready", "/health"] {
        assert_eq!(client.get(path, &[]).status, 200, "{path}");
    }
    let challenge = client.get("/metrics", &[]);
    assert!(
        challenge
            .header("www-authenticate")
            .is_some_and(|it| it.starts_with("Basic"))
    );
    site.set_password("ann", "secret");
    let token = bearer(&log_in(&client, "ann", "secret"));
    client
        .get("/metrics", &[&token])
        .assert_error(403, "DESCRIBE on the cluster");
    site.admin("acl allow ann describe cluster");
    assert_eq!(client.get("/metrics", &[&token]).status, 200);

    let (_site, client) = Site::secured("-c http.metrics.anonymous=true");
    assert_eq!(client.get("/metrics", &[]).status, 200);
    client
        .get("/metrics", &["Host: attacker.example"])
        .assert_error(403, "http.allowed.hosts");
    assert_eq!(client.get("/api/topics", &[]).status, 401);
}

#[test]
fn a_client_certificate_names_the_user_and_certificates_are_reloaded() {
    let (site, anonymous) = Site::secured(
        "-c listener.security.protocol.map=HTTPS:SSL -c listener.name.https.ssl.client.auth=required",
    );
    let dir = site.dir.path();
    stdout_of(&["secure", "cert", &text(dir), "ann"]);
    let client = site.https(Some("ann"));
    assert_eq!(user_of(&client, &[&basic("admin", "any")]), "ann");
    assert!(anonymous.send("GET", "/live", &[], "").is_err());
    // Both directions span several TLS records.
    let name = "x".repeat(20_000);
    let rejected = client.get("/", &[&format!("Host: {name}")]);
    rejected.assert_error(403, &name);

    stdout_of(&["secure", "init", &text(&dir.join("new"))]);
    for name in ["server.pem", "server-key.pem"] {
        fs::rename(dir.join("new").join(name), dir.join(name)).expect("it is writable");
    }
    site.broker.send(libc::SIGHUP);
    eventually("the certificate of the other CA", || {
        let error = client.send("GET", "/live", &[], "").err();
        error.is_some_and(|error| error.to_string().contains("invalid peer certificate"))
    });
}

#[test]
fn a_listener_beyond_loopback_needs_a_login_or_insecure() {
    let start = ["start", "--ephemeral", "--kafka", "127.0.0.1:0"];
    let (code, message) = failure_of(&[&start[..], &["--http", "0.0.0.0:0"]].concat());
    assert_eq!(code, Some(2), "{message}");
    assert!(message.contains("listener HTTP on 0.0.0.0:0"), "{message}");
    let (_site, client) = Site::open("");
    let (code, message) = failure_of(&[&start[..], &["--http", &client.addr]].concat());
    assert_eq!(code, Some(1), "{message}");
    assert!(message.contains("another port with --http"), "{message}");
}

#[test]
fn the_banner_shows_a_wildcard_bind() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let site = Site::start(dir, "--http 0.0.0.0:0 --insecure -c console.mode=off");
    let (_, banner) = site.broker.stop();
    assert!(banner.contains("listening on 0.0.0.0:"), "{banner}");
}

#[test]
fn slow_clients_exhaust_the_api_and_are_displaced_but_do_not_starve_the_probes() {
    let (_site, client) = Site::open("");
    let stall = |prefix: &str| -> TcpStream {
        let mut socket = client.connect().expect("the port is open");
        socket.write_all(prefix.as_bytes()).expect("it is open");
        socket
    };
    let in_body = format!("POST /api/records HTTP/1.1\r\n{JSON}\r\nContent-Length: 9\r\n\r\n{{");
    let mut slow = Vec::new();
    eventually("the limit on API requests", || {
        slow.extend([(); 8].map(|()| stall(&in_body)));
        client.get("/api/topics", &[]).status == 429
    });
    let mut oldest = stall("GET /live HTTP/1.1\r\nHo");
    slow.extend((0..300).map(|_| stall("GET /live HTTP/1.1\r\nHo")));
    for path in ["/live", "/ready", "/health", "/metrics", "/"] {
        assert_eq!(client.get(path, &[]).status, 200, "{path}");
    }
    // Without displacement, this would complete a request.
    let _ = oldest.write_all(b"st: localhost\r\n\r\n");
    assert_eq!(oldest.read(&mut [0]).unwrap_or(0), 0, "it is still open");
    drop(slow);
    eventually("the API", || client.get("/api/topics", &[]).status == 200);
}

#[test]
fn the_probes_follow_a_node_from_its_wait_for_the_quorum_to_its_shutdown() {
    let root = tempfile::tempdir().expect("a temporary directory");
    let [one, two, first, second] = reserved_addresses();
    let nodes = format!("1@{one},2@{two}");
    let start = |id: &str, client: &HttpClient| {
        let dir = Path::new(root.path()).join(id);
        fs::create_dir(&dir).expect("a directory");
        Broker::start(
            &dir,
            &["--node-id", id, "--cluster", &nodes, "--http", &client.addr],
        )
    };
    let (first, second) = (HttpClient::new(&first), HttpClient::new(&second));
    let (voter, other) = thread::scope(|scope| {
        let voter = scope.spawn(|| start("1", &first));
        eventually("the wait", || {
            fails_with(&first, "/ready", "waiting_for_quorum")
        });
        assert!(fails_with(&first, "/health", "waiting_for_quorum"));
        assert_eq!(first.get("/live", &[]).status, 200);
        for path in ["/api/session", "/metrics"] {
            first
                .get(path, &[])
                .assert_error(503, "waiting for the other nodes");
        }
        let other = start("2", &second);
        (voter.join().expect("it starts"), other)
    });
    let status = ["cluster", "status", "-b", &voter.addr];
    eventually("health", || failure_of(&status).0 == Some(0));

    other.send(libc::SIGSTOP);
    eventually("fencing", || {
        fails_with(&first, "/health", "fenced_brokers")
    });
    let (code, message) = failure_of(&status);
    assert_eq!(code, Some(1), "{message}");
    assert!(message.contains("Broker 2 is fenced"), "{message}");
    other.send(libc::SIGCONT);
    eventually("health", || second.get("/health", &[]).status == 200);

    // The controlled shutdown now waits for the controller until its heartbeat times out.
    voter.send(libc::SIGSTOP);
    other.send(libc::SIGTERM);
    eventually("the shutdown", || fails_with(&second, "/ready", "stopping"));
}
