//! Which open connections a changed truststore or revocation list ends.

use std::time::Duration;

use bytes::BytesMut;

use super::connections::{Files, Kind, accept, block_on};
use super::holder::{Holder, ca, leaf};
use crate::RealNet;
use crate::tls::{Reload, TlsContext};

#[test]
fn a_reload_ends_exactly_the_connections_whose_chain_it_revokes() {
    let [root, other] = ["root", "other"].map(|it| Holder::new(it, None, ca));
    let middle = Holder::new("middle", Some(&root), ca);
    let own = Holder::new("own", Some(&middle), leaf);
    let device = Holder::new("device", None, leaf);
    let (renewed, rekeyed) = (root.renewed(|_| {}), Holder::new("root", None, ca));
    let reissued = device.renewed(|_| {});
    // The unrelated CA at the end proves nothing.
    let (issued, alone) = (
        &[own, middle.clone(), other.clone()][..],
        &[device.clone()][..],
    );
    let cases = [
        ("no change", issued, vec![&root, &device], vec![], false),
        ("a renewed CA", issued, vec![&renewed], vec![], false),
        (
            "only the intermediate CA",
            issued,
            vec![&middle],
            vec![],
            false,
        ),
        ("a removed CA", issued, vec![&device], vec![], true),
        ("a CA with a new key", issued, vec![&rekeyed], vec![], true),
        ("a revoked CA", issued, vec![&root], vec![&middle], true),
        ("another removed entry", alone, vec![&device], vec![], false),
        ("a removed entry", alone, vec![&root], vec![], true),
        ("a replaced entry", alone, vec![&reissued], vec![], true),
    ];
    for kind in [
        Kind::RustlsListener,
        Kind::OpenSslListener,
        Kind::PeerListener,
    ] {
        for (name, chain, entries, listed, is_revoked) in &cases {
            let crl = if listed.is_empty() {
                String::new()
            } else {
                root.crl(&[])
            };
            let files = Files::new(&(other.pem() + &root.pem() + &device.pem()), &crl);
            let context = TlsContext::load(&files.settings(kind)).unwrap();
            let (ids, is_closed) = block_on(async {
                let (mut reader, _writer) =
                    accept(&RealNet::new(Some(context.clone())), chain).await;
                let ids = reader.handshake().await.unwrap().unwrap().chain;
                let entries = entries.iter().copied().chain([&other]);
                files.write("truststore", &String::from_iter(entries.map(Holder::pem)));
                files.write("crl", &root.crl(listed));
                context.reload(Reload::Always).unwrap();
                // The first poll of a revoked connection fails.
                let mut into = BytesMut::with_capacity(1);
                let read = tokio::time::timeout(Duration::ZERO, reader.read(&mut into));
                (ids, read.await.is_ok())
            });
            assert_eq!(is_closed, *is_revoked, "{name}, {kind:?}");
            // As on another broker, or after a restart.
            let restarted = TlsContext::load(&files.settings(Kind::RustlsListener)).unwrap();
            assert_eq!(restarted.revokes(&ids), *is_revoked, "{name}, {kind:?}");
        }
    }
}
