//! The check of the free space before a restore.

use highwater_metadata::NewTopic;
use highwater_runtime::{Volume, WriteClass};

use super::backups::{URL, options, wiped};
use super::*;

#[test]
fn a_restore_that_does_not_fit_writes_nothing_and_reports_the_size_on_disk() {
    for (compression, sends_compressed, is_packed) in [
        ("producer", false, false),
        ("producer", true, true),
        ("zstd", false, true),
        ("none", true, false),
    ] {
        let world = TestRuntime::new(1);
        world.block_on(async {
            let settings = [("remote.storage.url", URL), ("backup.interval.ms", "10000")];
            let cluster = TestCluster::start(&world, 1, &settings).await;
            let topic = NewTopic {
                configs: vec![(
                    "segment.compression".to_owned(),
                    Some(compression.to_owned()),
                )],
                ..NewTopic::named("t")
            };
            highwater_broker::access::create_topics(cluster.broker(1), &[topic]).await;
            let mut client = cluster.kafka_client(1).await;
            let batch = batch_of(&[&"x".repeat(500_000)]);
            for _ in 0..6 {
                if sends_compressed {
                    client
                        .send_batches("t", &[&[0]], &highwater_testbed::packed(&batch), -1)
                        .await;
                } else {
                    client.send_batch("t", &batch, -1).await;
                }
                assert_eq!(client.produced().await.error_code, 0);
            }
            world.sleep(2 * SETTLE).await;
            let machine = wiped(cluster.broker(1).machine());

            machine
                .sim_disk()
                .set_free(Volume::UNLIMITED.reserved_bytes(WriteClass::Optional));
            let rejected = restore(&machine, &options(), &|_, _| true).await;
            let Err(RestoreError::DiskSpace { needed, free }) = rejected else {
                panic!("{rejected:?}");
            };
            assert_eq!(machine.disk().list(""), Ok(Vec::new()));

            machine.sim_disk().set_free(needed);
            let restored = restore(&machine, &options(), &|_, _| true).await;
            let len = restored.expect("it fits").local_len;
            assert_eq!(len < 3_000_000, is_packed, "{compression}");
            assert!(
                (len..len + 400_000).contains(&(needed - free)),
                "{compression}: {needed} for {len}"
            );
        });
    }
}
