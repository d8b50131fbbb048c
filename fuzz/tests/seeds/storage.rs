//! Seeds from the files of a real log.

use highwater_fuzz::log::{DIR, JOURNALED_FILE, NOW_MS, crc_seed, create};
use highwater_log::{BatchCodec, BlockCodec, BlockEncoder, Log, PackStep, compress_batches};
use highwater_protocol_kafka::batch::Codec;
use highwater_record::*;
use highwater_testbed::TestRuntime;
use highwater_types::{LeaderEpoch, Offset, Position, ProducerEpoch, ProducerId};

use crate::Seeds;

pub fn add(seeds: &mut Seeds) {
    let runtime = TestRuntime::new(1);
    let (mut log, mut all) = (create(&runtime, None), Vec::new());
    for (epoch, mut batch) in [0, 0, 2, 2].into_iter().map(LeaderEpoch).zip(batches()) {
        log.become_leader(epoch).expect("the epoch is not older");
        log.append(&mut batch, epoch, NOW_MS)
            .expect("a valid batch");
        seeds.add("stored-batch", batch.bytes());
        seeds.add_if_accepted("forwarded-batch", batch.bytes());
        let stored = StoredBatch::parse(batch.bytes(), Position(0), crc_seed())
            .expect("valid")
            .expect("complete");
        seeds.add(
            "stored-batch",
            stored
                .retain(Some(9), |it| it.offset == Offset(1))
                .expect("valid"),
        );
        all.extend_from_slice(batch.bytes());
        partition(seeds, &runtime, &mut log);
    }
    pack(&runtime, &mut log);
    log.close();
    partition(seeds, &runtime, &mut log);
    seeds.add("replicated-batches", &all);
    let len = |bytes: &[u8]| (bytes.len() as u32).to_be_bytes();
    seeds.add(
        "columns",
        [
            &len(&all)[2..],
            &columns::to_columns(&all, Position(0), crc_seed()).expect("valid"),
        ]
        .concat(),
    );
    for codec in [BlockCodec::Lz4, BlockCodec::Zstd { level: 1 }] {
        let block = compress_batches(&all, Position(0), crc_seed(), codec).expect("valid");
        seeds.add(
            "compressed-fetch",
            [&len(&all), &len(&block), &block[..]].concat(),
        );
    }
    encoded_blocks(seeds);
    seeds.add_parts("index-entry", &[[0; 48]; 2]);
    seeds.add("small-file", b"HWPL\x010123456789abcdef\0\0\0\0crc_");
    seeds.add("small-file", b"HWIN\x0101234567crc_");
    seeds.add_parts("journal", &highwater_journal::fuzz::sample(JOURNALED_FILE));
    for sample in highwater_remote::fuzz::samples() {
        seeds.add("remote-object", sample);
    }
    for key_count in [3, 24] {
        seeds.add(
            "key-index",
            highwater_broker::fuzz::key_index_sample(key_count),
        );
    }
}

/// An aborted transaction, MQTT messages, and a batch that rolls the segment.
fn batches() -> [StagedBatch; 4] {
    let (id, epoch, mut headers) = (ProducerId(5), ProducerEpoch(0), HeadersBuilder::default());
    headers.start(&[]);
    headers.push(&[b"k"], b"v");
    let record = NewRecord {
        timestamp: NOW_MS,
        key: Some(b"a/b"),
        value: Some(&[7; 70]),
        headers: headers.finish(),
    };
    let producer = Producer {
        id,
        epoch,
        base_sequence: 0,
    };
    let mut transaction = BatchBuilder::new(Flags(Flags::TRANSACTIONAL), 0, Some(producer), 0);
    let mut messages = BatchBuilder::new(Flags(Flags::ORIGIN_MQTT), 0, None, 0);
    let fields = MqttFields {
        qos: 1,
        client_id: Some(b"c"),
        content_type: Some(b"t"),
        expiry_ms: Some(9),
        ..MqttFields::default()
    };
    for _ in 0..2 {
        transaction.push(&record);
        messages.push_mqtt(&record, &fields);
    }
    let marker = TransactionMarker {
        outcome: TransactionOutcome::Abort,
        coordinator_epoch: 0,
    };
    let mut large = BatchBuilder::new(Flags::default(), 0, None, 0);
    for _ in 0..3 {
        large.push(&NewRecord {
            key: None,
            headers: &[],
            ..record
        });
    }
    [
        transaction.finish(),
        StagedBatch::transaction_marker(id, epoch, marker, NOW_MS),
        messages.finish(),
        large.finish(),
    ]
}

fn partition(seeds: &mut Seeds, runtime: &TestRuntime, log: &mut Log) {
    while let Some(job) = log.begin_sync() {
        log.finish_sync(runtime.block_on(job.run()).expect("the disk works"));
    }
    let mut parts = Vec::new();
    for entry in runtime.disk().list(DIR).expect("a directory") {
        let content = runtime
            .disk()
            .read(&format!("{DIR}/{}", entry.name))
            .expect("a file");
        seeds.add_if_accepted("small-file", &content);
        parts.extend([entry.name.into(), content]);
    }
    seeds.add_parts("partition", &parts);
}

fn pack(runtime: &TestRuntime, log: &mut Log) {
    let mut packer = log
        .begin_packing(log.end(), NOW_MS)
        .expect("it opens")
        .expect("a sealed segment");
    let mut step = PackStep::Continue;
    while step == PackStep::Continue {
        step = packer.step().expect("it is intact");
        log.create_packed_file(&mut packer).expect("the disk works");
        runtime
            .block_on(packer.write(runtime))
            .expect("the disk works");
    }
    assert_eq!(step, PackStep::Done);
    log.swap_packed(runtime.block_on(packer.finish()).expect("the disk works"))
        .expect("it is unchanged");
}

/// A batch that is large enough to be encoded, and a small one, in each codec.
fn encoded_blocks(seeds: &mut Seeds) {
    for codec in [Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd] {
        let runtime = TestRuntime::new(1);
        let (mut log, mut frames) = (create(&runtime, None), Vec::new());
        log.become_leader(LeaderEpoch(0)).expect("the log is new");
        for value_len in [2_500, 3] {
            let mut builder = BatchBuilder::new(Flags::default(), codec.wire(), None, 0);
            for key in [None, Some(&b"key"[..])] {
                builder.push(&NewRecord {
                    timestamp: NOW_MS,
                    key,
                    value: Some(&vec![b'x'; value_len]),
                    headers: &[],
                });
            }
            let mut batch = builder.finish();
            log.append(&mut batch, LeaderEpoch(0), NOW_MS)
                .expect("a valid batch");
            frames.extend_from_slice(batch.bytes());
        }
        let mut encoder = BlockEncoder::new(crc_seed(), BatchCodec::Producer, BlockCodec::Lz4);
        seeds.add(
            "encoded-block",
            encoder.encode(&frames, Position(0)).expect("valid"),
        );
    }
}
