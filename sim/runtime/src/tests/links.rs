//! Tests of link faults: blocked links, detection of dead peers, and per-message faults.

use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use highwater_runtime::task::timeout;
use highwater_runtime::{NetBackend, NetError, Reader, Writer};

use crate::{Delivery, Framing, InFlightMessage, SimNet, TestRuntime};

const LIMIT: Duration = Duration::from_secs(1);

type Ends = (Reader, Writer);

/// Connects machine 2 to machine 1; returns the ends on 2 and on 1.
async fn pair(net: &SimNet) -> (Ends, Ends) {
    let mut listener = net.listen("0.0.0.0:9093").await.expect("listen");
    let near = net.machine(2).connect("10.0.0.1:9093", LIMIT).await;
    let (reader, writer, _) = listener.accept().await.expect("accept");
    (near.expect("connect"), (reader, writer))
}

async fn read(runtime: &TestRuntime, reader: &mut Reader) -> Option<Result<Bytes, NetError>> {
    let mut into = BytesMut::with_capacity(100);
    let count = timeout(runtime, LIMIT, reader.read(&mut into)).await?;
    Some(count.map(|_| into.freeze()))
}

async fn write(writer: &mut Writer, text: &'static [u8]) {
    let mut parts = vec![Bytes::from_static(text)];
    writer.write_all(&mut parts).await.expect("write");
}

#[test]
fn a_blocked_link_holds_one_direction_and_loses_nothing() {
    let runtime = TestRuntime::new(1);
    runtime.block_on(async {
        let net = runtime.sim_net();
        let ((mut near_in, mut near_out), (mut far_in, mut far_out)) = pair(net).await;
        net.block(2, 1);
        write(&mut near_out, b"held").await;
        write(&mut far_out, b"free").await;
        assert_eq!(read(&runtime, &mut far_in).await, None);
        assert_eq!(read(&runtime, &mut near_in).await, Some(Ok("free".into())));
        net.unblock(2, 1);
        assert_eq!(read(&runtime, &mut far_in).await, Some(Ok("held".into())));
    });
}

#[test]
fn a_writer_without_acks_is_stopped_by_its_window() {
    let runtime = TestRuntime::new(1);
    runtime.block_on(async {
        let net = runtime.sim_net();
        let ((_near_in, mut near_out), (mut far_in, _far_out)) = pair(net).await;
        // What the writer sends arrives, but the acknowledgements do not come back.
        net.block(1, 2);
        let reader = async {
            let mut all = 0;
            let mut into = BytesMut::with_capacity(1 << 20);
            while let Some(Ok(count)) = timeout(&runtime, LIMIT, far_in.read(&mut into)).await {
                all += count;
            }
            all
        };
        let mut parts = vec![Bytes::from(vec![0; 300_000])];
        let sent = near_out.write_all(&mut parts);
        let all = highwater_runtime::task::select_biased(sent, reader).await;
        assert_eq!(all, highwater_runtime::task::Either::Second(64 * 1024));
    });
}

#[test]
fn a_death_is_not_detected_until_the_link_is_restored() {
    let runtime = TestRuntime::new(1);
    runtime.block_on(async {
        let net = runtime.sim_net();
        let ((mut near_in, mut near_out), far) = pair(net).await;
        net.block(1, 2);
        net.kill();
        drop(far);
        assert_eq!(read(&runtime, &mut near_in).await, None);
        write(&mut near_out, b"to nobody").await;
        let refused = net.machine(2).connect("10.0.0.1:9093", LIMIT).await;
        assert_eq!(refused.err(), Some(NetError::TimedOut));
        net.heal_links();
        let closed = Some(Err(NetError::Closed));
        assert_eq!(read(&runtime, &mut near_in).await, closed);
    });
}

#[test]
fn messages_can_be_lost_duplicated_or_reordered() {
    let runtime = TestRuntime::new(1);
    runtime.block_on(async {
        let net = runtime.sim_net();
        net.intercept(Framing {
            port: 9093,
            caller_greeting: 2,
            listener_greeting: 0,
            interceptor: Arc::new(|passing: &InFlightMessage<'_>| match passing.message {
                b"a" => Delivery::Reordered(Duration::from_millis(5)),
                b"b" => Delivery::Lost,
                b"c" => Delivery::Duplicated,
                _ => Delivery::Normal,
            }),
        });
        let ((_near_in, mut near_out), (mut far_in, _far_out)) = pair(net).await;
        write(&mut near_out, b"hi\0\0\0\x01a\0\0\0\x01b\0\0").await;
        write(&mut near_out, b"\0\x01c").await;
        let first = read(&runtime, &mut far_in).await;
        assert_eq!(first, Some(Ok("hi\0\0\0\x01c\0\0\0\x01c".into())));
        let late = read(&runtime, &mut far_in).await;
        assert_eq!(late, Some(Ok("\0\0\0\x01a".into())));
    });
}

#[test]
fn a_half_open_connection_is_reset_by_the_next_send() {
    let runtime = TestRuntime::new(1);
    runtime.block_on(async {
        let net = runtime.sim_net();
        net.set_faults(|faults| faults.half_open = true);
        let ((mut near_in, mut near_out), far) = pair(net).await;
        net.power_off();
        drop(far);
        net.power_on();
        assert_eq!(read(&runtime, &mut near_in).await, None, "no reset yet");
        write(&mut near_out, b"anybody there?").await;
        let told = read(&runtime, &mut near_in).await;
        assert_eq!(told, Some(Err(NetError::Closed)));
    });
}

#[test]
fn a_half_open_connection_is_reset_even_if_the_next_process_was_killed() {
    let runtime = TestRuntime::new(1);
    runtime.block_on(async {
        let net = runtime.sim_net();
        net.set_faults(|faults| faults.half_open = true);
        let ((mut near_in, mut near_out), far) = pair(net).await;
        net.power_off();
        drop(far);
        net.power_on();
        net.kill();
        assert_eq!(read(&runtime, &mut near_in).await, None, "no reset yet");
        write(&mut near_out, b"anybody there?").await;
        let told = read(&runtime, &mut near_in).await;
        assert_eq!(told, Some(Err(NetError::Closed)));
    });
}
