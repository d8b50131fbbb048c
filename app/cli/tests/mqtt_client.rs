//! `pub` and `sub` against a scripted server: flow control, keep alive, failures and usage errors.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::process::{Child, Stdio};
use std::time::Duration;

use bytes::BytesMut;
use highwater_protocol_mqtt::{
    Ack, ConnAck, FixedHeader, Packet, PacketType, Properties, Property, ReasonCode, SubAck,
    Version,
};

use crate::harness::{failure_of, highwater};

/// The server side of the connection of one command.
struct Server {
    stream: TcpStream,
    client: Child,
}

impl Server {
    /// Starts the command, and responds to its CONNECT with `reason` and `properties`.
    fn accept(args: &[&str], reason: ReasonCode, properties: &[Property<'_>]) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let addr = listener.local_addr().expect("it is bound").to_string();
        let mut command = highwater(args);
        command.args(["--mqtt", &addr]).stdin(Stdio::piped());
        command.stdout(Stdio::piped()).stderr(Stdio::piped());
        let client = command.spawn().expect("the binary starts");
        let (stream, _) = listener.accept().expect("it connects");
        let limit = Some(Duration::from_secs(30));
        stream.set_read_timeout(limit).expect("it is not zero");
        let mut server = Self { stream, client };
        server.expect(PacketType::Connect);
        let mut encoded = BytesMut::new();
        for property in properties {
            property.encode(&mut encoded);
        }
        server.send(Packet::ConnAck(ConnAck {
            session_present: false,
            reason,
            properties: Properties::from_encoded(&encoded),
        }));
        server
    }

    /// Writes `text` to the command's standard input.
    fn input(&mut self, text: &str) {
        let stdin = self.client.stdin.as_mut().expect("it is a pipe");
        stdin.write_all(text.as_bytes()).expect("it is open");
    }

    #[track_caller]
    fn expect(&mut self, expected: PacketType) {
        let mut bytes = Vec::new();
        let header = loop {
            let mut byte = [0];
            self.stream.read_exact(&mut byte).expect("a packet");
            bytes.extend(byte);
            if let Some(header) = FixedHeader::parse(&bytes).expect("a valid header") {
                break header;
            }
        };
        let mut body = vec![0; header.remaining_len];
        self.stream.read_exact(&mut body).expect("a whole packet");
        assert_eq!(header.packet_type(), expected);
    }

    fn send(&mut self, packet: Packet<'_>) {
        let mut bytes = BytesMut::new();
        packet.encode(Version::V5, &mut bytes);
        self.stream.write_all(&bytes).expect("it is connected");
    }

    /// Closes the connection and the input; returns the exit code and standard error.
    fn close(self) -> (Option<i32>, String) {
        drop(self.stream);
        let output = self.client.wait_with_output().expect("it ends");
        let stderr = String::from_utf8(output.stderr).expect("it writes text");
        (output.status.code(), stderr)
    }
}

fn ack(packet_id: u16) -> Ack<'static> {
    Ack::new(packet_id, ReasonCode::SUCCESS)
}

#[test]
fn pub_stays_within_the_receive_maximum_until_pubcomp() {
    let properties = [Property::ReceiveMaximum(1)];
    let mut server = Server::accept(&["pub", "t", "-q", "2"], ReasonCode::SUCCESS, &properties);
    server.input("1\n2\n3\n");
    for packet_id in 1..=3 {
        server.expect(PacketType::Publish);
        server.send(Packet::PubRec(ack(packet_id)));
        server.expect(PacketType::PubRel);
        server.send(Packet::PubComp(ack(packet_id)));
    }
    assert_eq!(server.close(), (Some(0), String::new()));
}

#[test]
fn pub_reports_its_progress_when_the_connection_is_lost() {
    let properties = [Property::ReceiveMaximum(1)];
    let mut server = Server::accept(&["pub", "t"], ReasonCode::SUCCESS, &properties);
    server.input("1\n2\n3\n");
    server.expect(PacketType::Publish);
    server.send(Packet::PubAck(ack(1)));
    server.expect(PacketType::Publish);
    let (code, stderr) = server.close();
    assert_eq!(code, Some(1), "{stderr}");
    let expected = "1 message acknowledged. Resume from line 2 of the input (`tail -n +2`).\n\
                    The outcome of 1 unacknowledged message is unknown";
    assert!(stderr.contains(expected), "{stderr}");
}

#[test]
fn pub_with_qos_0_fails_without_a_pingresp() {
    let mut server = Server::accept(&["pub", "t", "x", "-q", "0"], ReasonCode::SUCCESS, &[]);
    server.expect(PacketType::Publish);
    server.expect(PacketType::PingReq);
    let (code, stderr) = server.close();
    assert_eq!(code, Some(1), "{stderr}");
    assert!(stderr.contains("lost the connection"), "{stderr}");
}

#[test]
fn pub_does_not_count_the_acknowledgement_of_another_packet() {
    let mut server = Server::accept(&["pub", "t", "x"], ReasonCode::SUCCESS, &[]);
    server.expect(PacketType::Publish);
    server.send(Packet::PubAck(ack(2)));
    let (code, stderr) = server.close();
    assert_eq!(code, Some(1), "{stderr}");
    assert!(stderr.contains("unexpected PUBACK"), "{stderr}");
}

#[test]
fn pub_follows_the_server_keep_alive_while_it_waits_for_input() {
    let properties = [Property::ServerKeepAlive(1)];
    let mut server = Server::accept(&["pub", "t"], ReasonCode::SUCCESS, &properties);
    server.expect(PacketType::PingReq);
    server.send(Packet::PingResp);
    server.expect(PacketType::PingReq);
    server.close();
}

#[test]
fn sub_keeps_an_idle_connection_alive() {
    let args = ["sub", "t", "--keep-alive", "1"];
    let mut server = Server::accept(&args, ReasonCode::SUCCESS, &[]);
    server.expect(PacketType::Subscribe);
    server.send(Packet::SubAck(SubAck {
        packet_id: 1,
        properties: Properties::EMPTY,
        reasons: &[0],
    }));
    server.expect(PacketType::PingReq);
    server.send(Packet::PingResp);
    server.expect(PacketType::PingReq);
    let (_, stderr) = server.close();
    assert!(stderr.starts_with("Subscribed to t (QoS 0).\n"), "{stderr}");
}

#[test]
fn a_rejected_connection_shows_the_reason_string() {
    let properties = [Property::ReasonString("no leader")];
    let server = Server::accept(&["sub", "t"], ReasonCode::SERVER_UNAVAILABLE, &properties);
    let (code, stderr) = server.close();
    assert_eq!(code, Some(3), "{stderr}");
    let expected = "rejected the connection: 0x88 (server unavailable): no leader. A majority";
    assert!(stderr.contains(expected), "{stderr}");
}

#[test]
fn invalid_arguments_and_an_unreachable_broker_are_explained() {
    let long = "x".repeat(65_536);
    for (args, code, expected) in [
        (&["pub", "a/#", "x"][..], 2, "wildcards"),
        (&["pub", "a", "x", "-q", "3"], 2, "expected 0, 1 or 2"),
        (&["pub", "a", "x", "-f", "x"], 2, "cannot be used with"),
        (&["pub", "a", "x", "-H", "a=\n"], 2, "control characters"),
        (&["pub", "a", "--content-type", &long], 2, "longer than"),
        (&["pub", "a", "--correlation-data", &long], 2, "longer than"),
        (&["sub", "a/#/b"], 2, "not a topic filter"),
        (&["sub", "a", "--since", "60"], 2, "an age such as 15m"),
        (&["sub", "$share/g/a", "--since", "1h"], 2, "cannot replay"),
        (
            &["sub", "a", "--mqtt", "127.0.0.1:1"],
            3,
            "--mqtt HOST:PORT",
        ),
    ] {
        let (found, stderr) = failure_of(args);
        assert_eq!(found, Some(code), "{expected}: {stderr}");
        assert!(stderr.contains(expected), "{expected}: {stderr}");
    }
}
