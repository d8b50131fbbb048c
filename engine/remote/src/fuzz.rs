//! Exposes private decoders to the fuzz targets (`docs/contributors/fuzzing.md`).

use bytes::Bytes;
use highwater_codec::Field;
use highwater_types::*;

use crate::store::{checksum, decode, encode};
use crate::{BackupContents, Block, CONTENTS_DIR, ChunkTable, KeyIndexEntry, Manifest, Section};

/// Decodes an envelope as each kind of object, after correcting its CRC.
pub fn object(input: &[u8]) -> bool {
    let body = &input[..input.len().saturating_sub(4)];
    let bytes = Bytes::from([body, &checksum("", body)].concat());
    let table = round_trip::<ChunkTable>(&bytes).inspect(|table| {
        for block in &table.blocks {
            let _ = block.section.verified(input, 1);
        }
    });
    table.is_some()
        | round_trip::<Manifest>(&bytes).is_some()
        | round_trip::<BackupSummary>(&bytes).is_some()
        | round_trip::<BackupContents>(&bytes).is_some()
}

fn round_trip<T: Field>(bytes: &Bytes) -> Option<T> {
    decode("", bytes)
        .ok()
        .inspect(|it| assert_eq!(encode("", it), bytes))
}

/// A chunk table, a manifest, a backup's summary and its contents.
pub fn samples() -> [Bytes; 4] {
    let (start, end, epoch) = (Offset(1), Offset(2), LeaderEpoch(3));
    let section = Section {
        at: 4,
        len: 5,
        crc: 6,
    };
    let table = ChunkTable {
        blocks: vec![Block {
            section,
            plain_len: 7,
            end,
            max_timestamp: 8,
        }],
        aborts: vec![(ProducerId(9), (start, end))],
        producers: None,
        key_index: Some(KeyIndexEntry {
            section,
            start,
            end,
        }),
    };
    let object = ObjectName {
        writer: ObjectWriter::Tier {
            leader_epoch: epoch,
            sequence: 4,
        },
        nonce: 5,
        kind: ObjectKind::Chunk,
    };
    let extents = vec![Extent {
        object,
        base: start,
        end,
        max_timestamp: 6,
        size: 7,
        stored_len: 8,
        table_len: 9,
    }];
    let summary = BackupSummary {
        id: 1,
        started_ms: 2,
        finished_ms: 3,
        is_scheduled: true,
        topic_count: 4,
        stored_len: 5,
        uploaded_len: 6,
        contents: ObjectName {
            writer: ObjectWriter::Backup(1),
            nonce: 7,
            kind: ObjectKind::Manifest,
        },
    };
    let mut copy = LogCopy::default();
    (copy.log.start, copy.log.end, copy.log.root) = (start, end, Some(extents[0]));
    copy.log.observe_epoch(epoch, start);
    let contents = BackupContents {
        metadata: "m".into(),
        partitions: vec![(CONTENTS_DIR, copy)],
    };
    [
        encode("", &table),
        encode("", &Manifest { extents }),
        encode("", &summary),
        encode("", &contents),
    ]
}
