//! With default settings, MQTT publishers never fill a small volume.

use super::*;

const VOLUME_MIB: usize = 256;

fn packet(first: u8, body: &[u8]) -> Vec<u8> {
    let (mut out, mut len) = (vec![first], body.len());
    while len >= 128 {
        out.push(len as u8 | 0x80);
        len >>= 7;
    }
    [&out[..], &[len as u8], body].concat()
}

fn exchange(stream: &mut TcpStream, request: &[u8], expected: &[u8]) {
    stream.write_all(request).expect("it is open");
    let mut response = vec![0; expected.len()];
    stream
        .read_exact(&mut response)
        .expect("the broker responds");
    assert_eq!(response, expected);
}

fn connect(address: &str) -> TcpStream {
    let mut stream = TcpStream::connect(address).expect("the broker listens");
    stream
        .set_read_timeout(Some(Duration::from_secs(60)))
        .expect("it is open");
    exchange(
        &mut stream,
        &packet(0x10, b"\0\x04MQTT\x04\x02\0\0\0\0"),
        b"\x20\x02\0\0",
    );
    stream
}

/// One MiB of incompressible messages with QoS 0, to 32 topic names.
fn messages(retain: bool) -> Vec<u8> {
    let mut state = 1u64;
    let mut random = move || {
        state = state
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1);
        (state >> 56) as u8
    };
    let message = |number| {
        let mut body = format!("\0\x04t/{number:02}").into_bytes();
        body.resize_with(32 << 10, &mut random);
        packet(0x30 | u8::from(retain), &body)
    };
    (0..32).flat_map(message).collect()
}

/// A broker on the small volume, and its MQTT address.
fn launch() -> Option<(Limited, String)> {
    let mut it = Limited::new(Limit::DiskSpace);
    it.mount(&format!("size={VOLUME_MIB}m"))?;
    it.launch_with(&["--mqtt", "127.0.0.1:0"]);
    let ready = fs::read(it.root.join("ready.json")).expect("the broker is ready");
    let ready: serde_json::Value = serde_json::from_slice(&ready).expect("it is JSON");
    let address = ready["mqtt"].as_str().expect("an address");
    Some((it, address.to_owned()))
}

/// Publishes ten times the size of the volume at full speed.
fn flood(retain: bool) {
    // A debug build takes several seconds for each. One already exceeds the free-space watermark.
    let volumes = if cfg!(debug_assertions) { 1 } else { 10 };
    let Some((mut it, address)) = launch() else {
        return;
    };
    let (mut publisher, mut subscriber) = (connect(&address), connect(&address));
    exchange(
        &mut subscriber,
        &packet(0x82, b"\0\x01\0\x04tick\0"),
        b"\x90\x03\0\x01\0",
    );
    let (load, tick) = (messages(retain), packet(0x30, b"\0\x04tick"));
    for _ in 0..volumes {
        (0..VOLUME_MIB).for_each(|_| publisher.write_all(&load).expect("it is open"));
        publisher.write_all(&tick).expect("it is open");
        exchange(&mut subscriber, &[], &tick);
    }
    exchange(
        &mut publisher,
        &packet(0x32, b"\0\x01t\0\x01"),
        b"\x40\x02\0\x01",
    );
    let log = it.log();
    assert!(
        !log.contains("ERROR") && !log.contains("rejecting"),
        "{log}"
    );
    let banner = it.broker.take().expect("it runs").kill();
    assert!(banner.contains("deleted beyond 64"), "{banner}");
}

#[test]
fn more_than_the_volume_passes_at_qos_0_while_a_subscriber_receives() {
    flood(false);
}

#[test]
#[ignore = "slow: ci/nightly runs it"]
fn retained_messages_are_compacted_before_they_fill_the_volume() {
    flood(true);
}

#[test]
#[ignore = "slow: ci/nightly runs it"]
fn large_delayed_wills_wait_for_space_and_free_it_when_they_expire() {
    let Some((it, address)) = launch() else {
        return;
    };
    let payload = &messages(false)[..0xffff];
    for number in 0..VOLUME_MIB * 16 {
        // MQTT 5, with a session expiry and a will delay of 3 s.
        let head = format!(
            "\0\x04MQTT\x05\x06\0\0\x05\x11\0\0\0\x03\0\x04{number:04}\x05\x18\0\0\0\x03\0\x01w"
        );
        let mut stream = TcpStream::connect(&address).expect("the broker listens");
        // A CONNECT may be rejected while the earlier wills take the space.
        exchange(
            &mut stream,
            &packet(0x10, &[head.as_bytes(), b"\xff\xff", payload].concat()),
            b"\x20",
        );
        assert!(
            number % 64 > 0 || !it.log().contains("cannot compact"),
            "{}",
            it.log()
        );
    }
    exchange(
        &mut connect(&address),
        &packet(0x32, b"\0\x01t\0\x01"),
        b"\x40\x02\0\x01",
    );
}
