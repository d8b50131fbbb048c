//! `compression.type`: the codec of fetched batches.

use highwater_protocol_kafka::batch::{self, Codec, WireBatch};
use highwater_protocol_kafka::message::messages::fetch_request::{FetchPartition, FetchTopic};

use super::support::start_with_tail_cache;
use super::*;

const TAIL_BYTES: usize = 1 << 20;

/// Fetches partition 0 of each of `topics` from offset `from`, without a size limit. Returns the
/// error code and the batches of each.
async fn fetch(
    client: &mut KafkaClient,
    version: i16,
    topics: &[&str],
    from: i64,
) -> Vec<(i16, Vec<WireBatch>)> {
    let partition = FetchPartition::default()
        .with_fetch_offset(from)
        .with_partition_max_bytes(i32::MAX);
    let topics = topics.iter().map(|topic| {
        FetchTopic::default()
            .with_topic(name(topic))
            .with_partitions(vec![partition.clone()])
    });
    let request = FetchRequest::default().with_topics(topics.collect());
    client.send(ApiKey::Fetch, version, &request).await;
    let response: FetchResponse = client.receive(ApiKey::Fetch, version).await;
    let partitions = response
        .responses
        .into_iter()
        .flat_map(|one| one.partitions);
    let read = |records: Option<bytes::Bytes>| batch::read(&records.unwrap_or_default());
    partitions
        .map(|one| (one.error_code, read(one.records).expect("valid batches")))
        .collect()
}

fn codecs(batches: &[WireBatch]) -> Vec<Codec> {
    let codecs = batches.iter().map(|batch| batch.header.codec());
    codecs.map(|codec| codec.expect("a known codec")).collect()
}

async fn create_compressed(client: &mut KafkaClient, name: &str, compression: &str) {
    let new = with_config(topic(name, 1), "compression.type", Some(compression));
    assert_eq!(create(client, 7, vec![new]).await[0].1, 0);
}

async fn produce(client: &mut KafkaClient, topic: &str, value: &str, codec: Codec) {
    let records = batch::write(&batch_of(&[value]), codec).freeze();
    client.send_batches(topic, &[&[0]], &records, -1).await;
    assert_eq!(client.produced().await.error_code, 0);
}

#[test]
fn at_the_tail_each_topic_is_served_in_its_own_codec_whatever_the_producer_used() {
    let topics = ["gzip", "uncompressed", "snappy", "lz4", "zstd"];
    let world = TestRuntime::new(1);
    world.block_on(async {
        let (_broker, _, address) = start_with_tail_cache(&world, &[], TAIL_BYTES).await;
        let mut client = KafkaClient::connect(&world, &address).await;
        for topic in topics {
            create_compressed(&mut client, topic, topic).await;
        }
        for (from, sent) in (0..).zip(Codec::ALL) {
            for topic in topics {
                produce(&mut client, topic, topic, sent).await;
            }
            let fetched = fetch(&mut client, 12, &topics, from).await;
            for (topic, (_, batches)) in topics.into_iter().zip(fetched) {
                let codec = Codec::from_name(topic).unwrap_or(Codec::None);
                assert_eq!(codecs(&batches), [codec], "{topic}, sent as {sent}");
                let record = &batches[0].records[0];
                assert_eq!(record.offset, from);
                assert_eq!(record.value.as_deref(), Some(topic.as_bytes()));
            }
        }
    });
}

#[test]
fn a_fetch_does_not_end_at_the_last_batch_that_was_sent_in_the_topics_codec() {
    let world = TestRuntime::new(1);
    world.block_on(async {
        let (_broker, _, address) = start_with_tail_cache(&world, &[], TAIL_BYTES).await;
        let mut client = KafkaClient::connect(&world, &address).await;
        create_compressed(&mut client, "t", "gzip").await;
        for sent in [Codec::Gzip, Codec::None] {
            produce(&mut client, "t", "a", sent).await;
        }
        let fetched = fetch(&mut client, 12, &["t"], 0).await;
        assert_eq!(codecs(&fetched[0].1), [Codec::Gzip; 2]);
    });
}

#[test]
fn a_client_below_fetch_version_10_gets_no_zstd() {
    let world = TestRuntime::new(1);
    world.block_on(async {
        let (_broker, _, address) = start_with_tail_cache(&world, &[], TAIL_BYTES).await;
        let mut client = KafkaClient::connect(&world, &address).await;
        for topic in ["zstd", "gzip"] {
            create_compressed(&mut client, topic, topic).await;
            produce(&mut client, topic, "a", Codec::Zstd).await;
        }
        for (version, zstd) in [(9, Codec::None), (10, Codec::Zstd)] {
            let fetched = fetch(&mut client, version, &["zstd", "gzip"], 0).await;
            assert_eq!(codecs(&fetched[0].1), [zstd], "version {version}");
            assert_eq!(codecs(&fetched[1].1), [Codec::Gzip], "version {version}");
        }
    });
}

#[test]
fn produce_compresses_only_for_consumers_at_the_tail_and_the_packer_for_all_others() {
    let world = TestRuntime::new(1);
    world.block_on(async {
        let (_broker, _, address) = start_with_tail_cache(&world, &[], TAIL_BYTES).await;
        let mut client = KafkaClient::connect(&world, &address).await;
        create_compressed(&mut client, "t", "lz4").await;
        let mut digits = (0_u64..).map(|it| it.wrapping_mul(0x9E37_79B9_7F4A_7C15).to_string());
        for _ in 0..8 {
            let value = String::from_iter(digits.by_ref().take(5_000)) + &"x".repeat(100_000);
            produce(&mut client, "t", &value, Codec::None).await;
        }
        assert_eq!(world.marked("produce.recompressed"), 3);
        world.sleep(std::time::Duration::from_secs(5)).await;
        for _ in 0..3 {
            assert_eq!(
                codecs(&fetch(&mut client, 12, &["t"], 0).await[0].1),
                [Codec::Lz4; 8]
            );
        }
        assert_eq!(world.marked("produce.recompressed"), 3);
    });
}

#[test]
fn a_batch_with_a_wrong_crc_is_rejected_although_it_was_compressed_again() {
    let world = TestRuntime::new(1);
    world.block_on(async {
        let (_broker, _, address) = start_with_tail_cache(&world, &[], TAIL_BYTES).await;
        let mut client = KafkaClient::connect(&world, &address).await;
        create_compressed(&mut client, "t", "gzip").await;
        let mut records = batch::write(&batch_of(&["corrupt"]), Codec::None);
        let at = records.len() - 2;
        records[at] ^= 1;
        client
            .send_batches("t", &[&[0]], &records.freeze(), -1)
            .await;
        assert_eq!(client.produced().await.error_code, 2);
        produce(&mut client, "t", "a", Codec::Gzip).await;
        let batches = fetch(&mut client, 12, &["t"], 0).await.remove(0).1;
        assert_eq!(batches[0].records[0].value.as_deref(), Some(&b"a"[..]));
        assert_eq!(world.marked("produce.recompressed"), 1);
    });
}

#[test]
fn a_corrupt_value_is_never_served() {
    let world = TestRuntime::new(1);
    world.block_on(async {
        let (_broker, _, address) = start(&world).await;
        let mut client = KafkaClient::connect(&world, &address).await;
        create_compressed(&mut client, "t", "gzip").await;
        for value in ["a", "damaged", "c"] {
            produce(&mut client, "t", value, Codec::None).await;
        }
        // The write buffer is flushed.
        world.sleep(std::time::Duration::from_millis(10)).await;
        let content = world.disk().read("t-0/0.msg").expect("the segment");
        let at = content.windows(7).position(|bytes| bytes == b"damaged");
        assert!(
            world
                .sim_disk()
                .corrupt("t-0/0.msg", at.expect("the value") as u64, 3)
        );
        for (from, code, batch_count) in [(0, 0, 1), (1, 2, 0), (2, 0, 1)] {
            let (error, batches) = fetch(&mut client, 12, &["t"], from).await.remove(0);
            assert_eq!((error, batches.len()), (code, batch_count), "offset {from}");
        }
    });
}

/// The larger batches are packed in pieces.
#[test]
fn by_default_each_large_batch_is_packed_and_served_in_its_producers_codec() {
    for (value_len, piece_count) in [(50_000, 1), (600_000, 2)] {
        let world = TestRuntime::new(1);
        world.block_on(async {
            let (_broker, _, address) =
                start_with_tail_cache(&world, &[("message.max.bytes", "2000000")], 0).await;
            let mut client = KafkaClient::connect(&world, &address).await;
            client.auto_create("t").await;
            let (value, sent) = ("x".repeat(value_len), Codec::ALL.repeat(2));
            for codec in &sent {
                let records = batch::write(&batch_of(&[&value, &value]), *codec).freeze();
                client.send_batches("t", &[&[0]], &records, -1).await;
                assert_eq!(client.produced().await.error_code, 0);
            }
            world.sleep(std::time::Duration::from_secs(5)).await;
            for version in [10, 9, 12] {
                let (mut got, mut from) = (Vec::new(), 0);
                while from < 2 * sent.len() as i64 {
                    let (_, batches) = fetch(&mut client, version, &["t"], from).await.remove(0);
                    assert!(!batches.is_empty(), "offset {from}");
                    for record in batches.iter().flat_map(|batch| &batch.records) {
                        assert_eq!(record.offset, from);
                        assert_eq!(record.value.as_deref(), Some(value.as_bytes()));
                        from += 1;
                    }
                    got.extend(codecs(&batches));
                }
                if version < 10 {
                    assert!(!got.contains(&Codec::Zstd), "{value_len}");
                } else {
                    let expected = sent.iter().flat_map(|codec| vec![*codec; piece_count]);
                    assert_eq!(got, expected.collect::<Vec<_>>(), "{value_len}, v{version}");
                }
            }
        });
    }
}

#[test]
fn a_consumer_quota_counts_compressed_bytes() {
    let world = TestRuntime::new(1);
    world.block_on(async {
        let (_broker, _, address) = start_with_tail_cache(&world, &[], TAIL_BYTES).await;
        let mut client = KafkaClient::connect(&world, &address).await;
        client.auto_create("t").await;
        let (entity, key) = (("client-id", None), "consumer_byte_rate");
        crate::support::quotas::set_quota(&mut client, entity, key, Some(10_000)).await;
        for offset in 0..20 {
            produce(&mut client, "t", &"x".repeat(100_000), Codec::Zstd).await;
            let began = world.mono();
            assert_eq!(client.read("t", offset).await.len(), 1);
            client.metadata("t").await;
            assert_eq!((world.mono() - began).as_secs(), 0);
        }
    });
}
