//! `doctor` names each kind of break.

use std::io::{Read, Write};
use std::net::TcpListener;
use std::{fs, thread};

use rcgen::{CertificateParams, KeyPair};
use serde_json::Value;

use super::{ADMIN, Site, directory, wait_until};
use crate::harness::reserved_addresses;

/// An address on which nothing listens.
const CLOSED: &str = "127.0.0.1:1";

impl Site {
    /// Runs `doctor`, and returns its exit code and report. A loaded machine gets a long timeout.
    fn doctor(&self, args: &str) -> (Option<i32>, Value) {
        let timeout = if args.contains("--timeout") {
            ""
        } else {
            "--timeout 20s"
        };
        let output = self.run(&format!("doctor {args} {timeout} -o json"));
        let stderr = String::from_utf8_lossy(&output.stderr);
        let report = serde_json::from_slice(&output.stdout).expect(&stderr);
        (output.status.code(), report)
    }

    /// Asserts the exit code, the first problem as `TARGET HOP CAUSE`, and a part of its advice.
    fn finds(&self, args: &str, code: i32, expected: &str, advice: &str) {
        let (actual, report) = self.doctor(args);
        let field = |name: &str| report["problems"][0][name].as_str().unwrap_or_default();
        let found = ["target", "hop", "cause"].map(field).join(" ");
        assert_eq!(
            (actual, &found[..]),
            (Some(code), expected),
            "{args}: {report:#}"
        );
        assert!(field("advice").contains(advice), "{args}: {report:#}");
    }
}

/// Starts one process per broker. `advertised` maps the listen addresses to the advertised ones.
fn cluster<const N: usize>(advertised: impl Fn([String; N]) -> [String; N]) -> [Site; N] {
    let kafka = reserved_addresses::<N>();
    let nodes: Vec<String> = (1..=N)
        .zip(reserved_addresses::<N>())
        .map(|(id, addr)| format!("{id}@{addr}"))
        .collect();
    let (nodes, advertised) = (nodes.join(","), advertised(kafka.clone()));
    thread::scope(|scope| {
        let starts: [_; N] = std::array::from_fn(|at| {
            let (id, kafka) = (at + 1, &kafka[at]);
            let more = format!(
                "--node-id {id} --cluster {nodes} --advertised {}",
                advertised[at]
            );
            scope.spawn(move || Site::start_in(directory(), kafka, &more))
        });
        starts.map(|start| start.join().expect("the broker starts"))
    })
}

/// Returns the address of a server that responds to anything with `response`.
fn server(response: &'static str) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let addr = listener.local_addr().expect("it is bound").to_string();
    thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let _ = stream.read(&mut [0; 4_096]);
            let _ = stream.write_all(response.as_bytes());
        }
    });
    addr
}

#[test]
fn a_healthy_cluster_passes_every_hop_and_is_not_changed() {
    let site = Site::start("--nodes 3");
    let mqtt = format!("--mqtt {}", site.mqtt());
    site.ok("cluster status --wait 60");
    assert_eq!(site.doctor(&mqtt).0, Some(0));
    let topics = site.ok("topic list --internal");
    assert!(
        !topics.contains("mqtt.messages") && !topics.replace("__mqtt_", "").contains("__"),
        "{topics}"
    );

    site.ok("topic create orders --partitions 3");
    site.run("group describe any");
    wait_until(|| {
        let text = String::from_utf8(site.run(&format!("doctor {mqtt}")).stdout).expect("text");
        let parts = [
            "broker 1 of the same cluster",
            "broker 3 of the same cluster",
            "for the group highwater-doctor",
            "an MQTT broker",
            "No hop is broken",
        ];
        text.matches("  serves ").count() == 3 && parts.iter().all(|part| text.contains(part))
    });
}

#[test]
fn a_wrong_bootstrap_address_is_told_from_a_wrong_protocol() {
    let site = Site::start("");
    let (kafka, mqtt) = (site.kafka(), site.mqtt());
    site.finds(
        "no-such-host.invalid:9092",
        3,
        "bootstrap DNS unknown-host",
        "cannot resolve",
    );
    site.finds(CLOSED, 3, "bootstrap TCP refused", "Nothing listens");
    site.finds(
        mqtt,
        3,
        "bootstrap ApiVersions wrong-protocol",
        "serves MQTT",
    );
    let http = server("HTTP/1.1 400 Bad Request\r\n\r\n");
    site.finds(
        &http,
        3,
        "bootstrap ApiVersions wrong-protocol",
        "serves HTTP",
    );
    site.finds(
        &server(""),
        3,
        "bootstrap ApiVersions closed",
        "no broker is behind it",
    );
    site.finds(
        &format!("--mqtt {kafka}"),
        3,
        "mqtt protocol wrong-protocol",
        "serves Kafka",
    );
}

#[test]
fn an_advertised_address_of_a_container_is_named_with_its_fix() {
    for (listen, advertised, expected) in [
        (
            "127.0.0.2:0",
            "localhost:1",
            "broker TCP advertised-loopback",
        ),
        (
            "127.0.0.1:0",
            "container.invalid:9092",
            "broker DNS advertised-host",
        ),
        ("127.0.0.1:0", CLOSED, "broker TCP advertised-port"),
    ] {
        let site = Site::start_in(directory(), listen, &format!("--advertised {advertised}"));
        site.finds("", 3, expected, &format!("`--advertised {}`", site.kafka()));
    }
}

#[test]
fn an_address_that_leads_to_another_cluster_is_found() {
    let other = Site::start("");
    let site = Site::start(&format!("--advertised {}", other.kafka()));
    site.finds("", 3, "broker identity wrong-cluster", "another cluster");
}

#[test]
fn brokers_that_share_or_swap_their_addresses_are_found() {
    let [site, _other] = cluster(|[first, _]| [first.clone(), first]);
    wait_until(|| site.doctor("").0 == Some(3));
    site.finds(
        "",
        3,
        "broker identity shared-address",
        "Brokers [1,2] all advertise",
    );

    let [site, _other] = cluster(|[first, second]| [second, first]);
    wait_until(|| site.doctor("").1.to_string().contains("2 brokers"));
    site.finds(
        "",
        3,
        "broker identity wrong-broker",
        "It leads to broker 2",
    );
}

#[test]
fn a_hung_broker_and_the_lost_controller_are_found() {
    let [site, second, third] = cluster(|addresses| addresses);
    let reports = |part| site.doctor("--timeout 1s").1.to_string().contains(part);
    wait_until(|| {
        let status = site.run("cluster status").stdout;
        let status = String::from_utf8_lossy(&status);
        status.matches(" voter\n").count() == 2 && status.matches(" live ").count() == 3
    });
    third.broker.send(libc::SIGSTOP);
    let args = format!("{} --timeout 1s", third.kafka());
    site.finds(
        &args,
        5,
        "bootstrap ApiVersions no-response",
        "paused, hung or overloaded",
    );
    wait_until(|| reports("Broker 3 is fenced"));
    second.broker.send(libc::SIGSTOP);
    wait_until(|| reports("no-controller"));
}

#[test]
fn tls_and_login_mistakes_are_told_apart() {
    let site = Site::secured("");
    let (ca, mqtt) = ("--ca secure/ca.pem", format!("--mqtt {}", site.mqtt()));
    fs::write(site.dir.path().join("wrong"), "wrong").expect("it is writable");
    let wrong = format!("{ca} --user admin --password-file wrong");
    site.finds("", 3, "bootstrap ApiVersions tls-required", "--ca FILE");
    site.finds(ca, 4, "bootstrap login login-required", "--user NAME");
    site.finds(&wrong, 4, "bootstrap login login-failed", "password");
    let args = format!("{} {ca}", site.mqtt());
    site.finds(
        &args,
        3,
        "bootstrap ApiVersions wrong-protocol",
        "serves MQTT",
    );
    for (login, cause) in [(ca, "login-required"), (&wrong, "login-failed")] {
        let (_, report) = site.doctor(&format!("{login} {mqtt}"));
        assert_eq!(report["problems"][1]["cause"], cause, "{report:#}");
    }
    let (code, report) = site.doctor(&format!("{ADMIN} {mqtt}"));
    assert_eq!(code, Some(0), "{report:#}");

    let plain = Site::start("");
    let args = format!("{} {ca}", plain.kafka());
    site.finds(&args, 3, "bootstrap TLS tls-not-served", "Omit --tls");
}

#[test]
fn a_certificate_must_name_the_advertised_host_and_not_have_expired() {
    let start = |end_year, more: &str| {
        let mut params = CertificateParams::new(["127.0.0.1".to_owned()]).expect("a valid host");
        params.not_after = rcgen::date_time_ymd(end_year, 1, 1);
        let (key, dir) = (KeyPair::generate().expect("a key"), directory());
        let pem = params.self_signed(&key).expect("it is signed").pem() + &key.serialize_pem();
        fs::write(dir.path().join("server.pem"), pem).expect("it is writable");
        let more = format!("-c ssl.keystore.location=server.pem {more}");
        Site::start_in(dir, "SSL://127.0.0.1:0", &more)
    };
    let (ca, advertised) = ("--ca server.pem", "--advertised SSL://localhost:0");
    start(4000, advertised).finds(ca, 3, "broker TLS tls-rejected", "not valid for localhost");
    start(2001, "").finds(ca, 3, "bootstrap TLS tls-rejected", "expired at 2001-01-01");
}

#[test]
fn commands_that_cannot_reach_an_advertised_address_say_why_and_name_doctor() {
    let site = Site::start("--advertised 127.0.0.1:1");
    site.ok("topic create t");
    for (line, code) in [
        ("topic list", 0),
        ("topic describe t", 0),
        ("consume t -e", 3),
    ] {
        site.fails(line, code, "`highwater doctor`");
    }
}
