//! Network contract tests: bytes arrive intact and in order, and the peer observes a close.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use highwater_runtime::task::{oneshot, timeout};
use highwater_runtime::{NetError, Reader, Writer};

use super::{Draws, World};

const LIMIT: Duration = Duration::from_secs(5);

/// Sends random parts both ways over some connections at once.
///
/// # Panics
/// When the network breaks its contract.
pub fn random_streams<W: World>(seed: u64) {
    let world = W::start(seed);
    let runtime = world.runtime().clone();
    world.run(async move {
        let mut draws = Draws::new(seed);
        let mut listener = runtime
            .net()
            .listen("127.0.0.1:0")
            .await
            .expect("a free port");
        let addr = listener.local_addr().to_string();
        let mut answers = Vec::new();
        for _ in 0..4 {
            let parts: Vec<Vec<u8>> = (0..1 + draws.below(80))
                .map(|_| {
                    let len_end = draws.of(&[1, 100, 20_000]);
                    draws.some_bytes(len_end)
                })
                .collect();
            let (answer, answered) = oneshot::channel();
            let (other, addr) = (runtime.clone(), addr.clone());
            runtime.spawn("client", async move {
                let (reader, mut writer) = other
                    .net()
                    .connect(&addr, LIMIT)
                    .await
                    .expect("the port is open");
                let expected = parts.concat();
                let (all, received) = oneshot::channel();
                // The peer echoes while this side still sends: without a reader beside the writer
                // both would wait for ever.
                other.spawn("reader", async move {
                    let _ = all.send(read_to_end(reader).await);
                });
                for some in parts.chunks(7) {
                    let mut some: Vec<Bytes> = some.iter().cloned().map(Bytes::from).collect();
                    writer.write_all(&mut some).await.expect("the peer reads");
                    assert!(some.is_empty(), "the parts are taken out");
                }
                writer.shutdown().await.expect("the connection lives");
                let received = received.await.expect("the reader ends");
                let _ = answer.send(received == expected);
            });
            answers.push(answered);
        }
        for _ in 0..answers.len() {
            let (reader, writer, _) = listener.accept().await.expect("the port is bound");
            runtime.spawn("echo", echo(reader, writer));
        }
        for (index, answer) in answers.into_iter().enumerate() {
            assert!(
                answer.await.expect("the client ends"),
                "seed {seed}, connection {index}"
            );
        }
    });
}

async fn echo(mut reader: Reader, mut writer: Writer) {
    reader.handshake().await.expect("the client is trusted");
    loop {
        reader.readable().await.expect("the connection lives");
        let mut into = BytesMut::with_capacity(4096);
        if reader.read(&mut into).await.expect("the connection lives") == 0 {
            writer.shutdown().await.expect("the connection lives");
            return;
        }
        assert!(
            into.len() <= 4096,
            "a read takes no more than there is room"
        );
        writer
            .write_all(&mut vec![into.freeze()])
            .await
            .expect("the peer reads");
    }
}

async fn read_to_end(mut reader: Reader) -> Vec<u8> {
    let mut into = BytesMut::new();
    loop {
        into.reserve(1000);
        if reader.read(&mut into).await.expect("the connection lives") == 0 {
            return into.to_vec();
        }
    }
}

/// Checks ports that are in use and connections that are refused or closed.
///
/// # Panics
/// When the network breaks its contract.
pub fn refusals<W: World>(seed: u64) {
    let world = W::start(seed);
    let net = world.runtime().net().clone();
    world.run(async move {
        let mut listener = net.listen("127.0.0.1:0").await.expect("a free port");
        let addr = listener.local_addr().to_string();
        let again = net.listen(&addr).await.map(drop);
        assert_eq!(again, Err(NetError::InUse), "a second listen on {addr}");

        let (mut reader, mut writer) = net.connect(&addr, LIMIT).await.expect("the port is open");
        drop(listener.accept().await.expect("the port is bound"));
        let mut into = BytesMut::with_capacity(16);
        let end = reader.read(&mut into).await;
        assert!(
            matches!(end, Ok(0) | Err(NetError::Closed)),
            "a closed peer, {end:?}"
        );
        // The first writes may succeed: the system notices a broken connection a little later.
        let mut broken = Ok(());
        for _ in 0..100 {
            broken = writer
                .write_all(&mut vec![Bytes::from(vec![0; 100_000])])
                .await;
            if broken.is_err() {
                break;
            }
        }
        assert_eq!(broken, Err(NetError::Closed), "writes to a closed peer");

        drop(listener);
        let refused = net.connect(&addr, LIMIT).await.map(drop);
        assert_eq!(refused, Err(NetError::Refused), "connect to a closed port");
        let bound = net
            .listen(&addr)
            .await
            .map(|listener| listener.local_addr().to_string());
        assert_eq!(bound, Ok(addr), "a port that was given back");
    });
}

/// Checks that a peer that does not read applies backpressure to the writer, without data loss.
///
/// # Panics
/// When the network breaks its contract.
pub fn slow_reader<W: World>(seed: u64) {
    let world = W::start(seed);
    let runtime = world.runtime().clone();
    world.run(async move {
        let mut listener = runtime
            .net()
            .listen("127.0.0.1:0")
            .await
            .expect("a free port");
        let addr = listener.local_addr().to_string();
        let sent = Draws::new(seed).bytes(24 << 20);
        let (tell, mut told) = oneshot::channel();
        let (other, part) = (runtime.clone(), Bytes::from(sent.clone()));
        runtime.spawn("writer", async move {
            let (_reader, mut writer) = other
                .net()
                .connect(&addr, LIMIT)
                .await
                .expect("the port is open");
            writer
                .write_all(&mut vec![part])
                .await
                .expect("the peer reads in the end");
            writer.shutdown().await.expect("the connection lives");
            let _ = tell.send(());
        });
        let (mut reader, _writer, _) = listener.accept().await.expect("the port is bound");
        reader.handshake().await.expect("the client is trusted");
        runtime.sleep(Duration::from_millis(50)).await;
        let waits = matches!(told.try_recv(), Ok(None));
        assert!(waits, "24 MiB went into a connection that is never read");
        assert!(
            read_to_end(reader).await == sent,
            "seed {seed}: bytes changed on the way"
        );
        told.await.expect("the writer ends");
    });
}

/// Checks that the handshake returns `subject`, that a cancelled read loses nothing, and that a
/// connection is read while its writer is blocked.
///
/// # Panics
/// When the network breaks its contract.
pub fn handshake_and_full_duplex<W: World>(seed: u64, subject: Option<&str>) {
    let world = W::start(seed);
    let runtime = world.runtime().clone();
    world.run(async move {
        let listener = runtime.net().listen("127.0.0.1:0").await;
        let mut listener = listener.expect("a free port");
        let (other, addr) = (runtime.clone(), listener.local_addr().to_string());
        let sent = Bytes::from(Draws::new(seed).bytes(200_000));
        let pieces = sent.clone();
        runtime.spawn("client", async move {
            let connected = other.net().connect(&addr, LIMIT).await;
            let (_never_read, mut writer) = connected.expect("the port is open");
            for piece in pieces.chunks(30_000) {
                other.sleep(Duration::from_millis(5)).await;
                let mut parts = vec![pieces.slice_ref(piece)];
                writer.write_all(&mut parts).await.expect("the peer reads");
            }
            std::future::pending::<()>().await;
        });
        let (mut reader, mut writer, _) = listener.accept().await.expect("the port is bound");
        let presented = reader.handshake().await.expect("the client is trusted");
        assert_eq!(presented.as_ref().map(|it| it.subject.as_str()), subject);
        let (tell, mut told) = oneshot::channel();
        runtime.spawn("writer", async move {
            let mut parts = vec![Bytes::from(vec![0; 24 << 20])];
            let _ = tell.send(writer.write_all(&mut parts).await);
        });
        let mut received = Vec::new();
        while received.len() < sent.len() {
            let mut into = BytesMut::with_capacity(7_000);
            match timeout(&runtime, Duration::from_millis(1), reader.read(&mut into)).await {
                Some(read) => assert!(read.is_ok_and(|len| len > 0), "seed {seed}: it ended"),
                None => assert!(into.is_empty(), "seed {seed}: a cancelled read took bytes"),
            }
            received.extend_from_slice(&into);
        }
        assert!(received == sent, "seed {seed}: bytes changed on the way");
        assert!(matches!(told.try_recv(), Ok(None)), "the writer is blocked");
    });
}
