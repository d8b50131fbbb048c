//! Writes remote logs to a simulated store, and reads them back, also after damage.

use std::ops::Range;

use bytes::BytesMut;
use highwater_record::{CrcSeed, write_placeholder};
use highwater_runtime::{ObjectError, ObjectErrorKind, ObjectsConfig};
use highwater_sim_runtime::{SimObjects, TestRuntime};
use highwater_types::*;

use crate::{ChunkBuilder, ClusterStore, LogEditor, ObjectId, fuzz};

const KEY: TopicIdPartition = TopicIdPartition::new(TopicId([7; 16]), 3);

fn with_store(test: impl AsyncFnOnce(&ClusterStore, &SimObjects)) {
    let runtime = TestRuntime::new(1);
    let config = ObjectsConfig {
        url: "s3://bucket".to_owned(),
        ..ObjectsConfig::default()
    };
    let store = ClusterStore::open(&runtime.handle(), &config, "cluster").unwrap();
    runtime.block_on(test(&store, runtime.sim_objects()));
}

fn seed() -> CrcSeed {
    CrcSeed::new(KEY.topic, KEY.partition)
}

fn batch(offsets: Range<u64>) -> Vec<u8> {
    let (offsets, mut out) = (Offset(offsets.start)..Offset(offsets.end), BytesMut::new());
    write_placeholder(seed(), offsets, LeaderEpoch(1), None, &mut out);
    out.into()
}

async fn edit(store: &ClusterStore, log: RemoteLog) -> LogEditor<'_> {
    LogEditor::open(store, KEY, ObjectWriter::Backup(1), log)
        .await
        .unwrap()
}

/// A log with one chunk for each offset.
async fn log_of(store: &ClusterStore, chunk_count: u64) -> RemoteLog {
    let mut editor = edit(store, RemoteLog::default()).await;
    for at in 0..chunk_count {
        let mut chunk = ChunkBuilder::new(seed(), Offset(at), highwater_log::BatchCodec::None);
        chunk.push_block(&batch(at..at + 1)).unwrap();
        let mut chunk = chunk.finish(editor.new_chunk_id(), &[], 0);
        // A placeholder counts as nothing.
        chunk.extent.size = batch(0..1).len() as u64;
        editor.append(chunk).await.unwrap();
    }
    editor.finish().await.unwrap()
}

async fn read(store: &ClusterStore, log: &RemoteLog) -> Result<Vec<u8>, ObjectError> {
    let (all, mut batches) = (store.extents(KEY, log.root, |_| true).await?, Vec::new());
    for chunk in all.iter().filter(|it| it.object.kind == ObjectKind::Chunk) {
        let id = ObjectId(KEY, chunk.object);
        for block in store.table(KEY, *chunk).await?.blocks {
            let bytes = store.read_range(id, block.section.range()).await?;
            let stored = block.section.verified(&bytes, block.section.at);
            batches.extend(
                block
                    .unpack(stored.ok_or_else(|| store.corrupt(id))?)
                    .unwrap(),
            );
        }
    }
    Ok(batches)
}

#[test]
fn bytes_of_every_object_are_golden() {
    let names = ["ChunkTable", "Manifest", "BackupSummary", "BackupContents"];
    highwater_golden::check("objects", |_| {
        names
            .iter()
            .zip(fuzz::samples())
            .map(|(name, it)| highwater_golden::line(name, &it))
            .collect()
    });
}

#[test]
fn chunks_expire_within_and_across_pages_and_the_old_version_stays_readable() {
    with_store(async |store, _| {
        let (old, len) = (log_of(store, 2_003).await, batch(0..1).len() as u64);
        // The root has two pages and three chunks.
        for (start, root_count) in [(1, 5), (1_000, 4), (1_999, 4), (2_001, 2), (0, 5)] {
            let (mut editor, size) = (edit(store, old.clone()).await, (2_003 - start) * len);
            editor.drop_oldest(|_, rest| rest >= size).await.unwrap();
            let log = editor.finish().await.unwrap();
            assert_eq!(
                (log.start.0, log.oldest.unwrap().base.0, log.size()),
                (start, start, size)
            );
            let root = store.manifest(KEY, log.root.unwrap()).await.unwrap();
            assert_eq!(root.extents.len(), root_count);
            let expected = (start..2_003).flat_map(|it| batch(it..it + 1));
            assert!(
                expected.eq(read(store, &log).await.unwrap()),
                "from {start}"
            );
        }
        let mut editor = edit(store, old).await;
        editor.drop_oldest(|_, _| true).await.unwrap();
        let log = editor.finish().await.unwrap();
        assert_eq!(
            (log.start, log.root, log.oldest),
            (Offset(2_003), None, None)
        );
    });
}

#[test]
fn a_cut_or_a_flip_at_any_byte_or_a_swap_names_the_corrupt_object() {
    with_store(async |store, objects| {
        let (log, urls) = (log_of(store, 2).await, objects.urls(""));
        assert_eq!(urls.len(), 3);
        for url in &urls {
            let intact = objects.read(url).unwrap();
            let check = async || {
                let error = read(store, &log).await.unwrap_err();
                assert_eq!((&error.url, error.kind), (url, ObjectErrorKind::Corrupt));
                objects.insert(url, intact.clone());
            };
            for at in 0..intact.len() {
                objects.corrupt(url, at);
                check().await;
                objects.insert(url, intact.slice(..at));
                check().await;
            }
            for other in urls.iter().filter(|it| *it != url) {
                objects.insert(url, objects.read(other).unwrap());
                check().await;
            }
        }
    });
}

#[test]
fn a_chunk_rejects_a_gap_an_overlap_and_a_corrupt_batch() {
    let accepts = |next: &[u8]| {
        let mut chunk = ChunkBuilder::new(seed(), Offset(1), highwater_log::BatchCodec::None);
        chunk.push_block(&batch(0..2)).unwrap();
        chunk.push_block(next).is_ok()
    };
    assert_eq!(
        [1, 2, 3].map(|it| accepts(&batch(it..5))),
        [false, true, false]
    );
    let mut corrupt = batch(2..5);
    *corrupt.last_mut().unwrap() ^= 1;
    assert!(!accepts(&corrupt));
}

#[test]
fn an_intact_object_of_another_release_is_rejected_but_not_corrupt() {
    let start = b"HWOS\x02";
    let object = [&start[..], &crate::store::checksum("path", start)].concat();
    let decoded = crate::store::decode::<()>("path", &object.into());
    assert!(matches!(decoded, Err(ObjectErrorKind::Rejected(why)) if why.contains("version 2")));
}
