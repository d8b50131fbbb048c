//! Folders that version 1 wrote, whole and damaged.

use bytes::BufMut;
use highwater_runtime::{Disk, File, Runtime};
use highwater_sim_disk::TestRuntime;
use highwater_types::{BrokerId, LeaderEpoch};

use super::frame::HEADER_LEN;
use super::*;
use crate::settings::StaticSettings;
use crate::{Metadata, MetadataOptions, MetadataState};

fn text(text: &str, out: &mut Vec<u8>) {
    out.put_u16(text.len() as u16);
    out.put_slice(text.as_bytes());
}

/// The records of three commits: a cluster, a broker's start, a topic of one partition.
fn commits() -> Vec<Vec<u8>> {
    let mut cluster = vec![1];
    text("ABCDEFGHIJKLMNOPQRSTUV", &mut cluster);
    let mut started = vec![9];
    started.put_u32(1);
    started.put_u64(77);
    let mut topic = vec![2];
    topic.put_slice(&[7; 16]);
    text("orders", &mut topic);
    topic.put_u8(0);
    topic.put_u16(1);
    text("retention.ms", &mut topic);
    text("5000", &mut topic);
    topic.put_u32(1);
    for number in [1, 3, 4] {
        topic.put_u32(number);
    }
    for _ in 0..2 {
        topic.put_u16(1);
        topic.put_u32(1);
    }
    vec![cluster, started, topic]
}

fn header(magic: &[u8; 8], index: u64) -> Vec<u8> {
    let mut out = magic.to_vec();
    out.put_u16(1);
    out.put_u16(0);
    out.put_u64(index);
    out.put_u32(crc32c::crc32c(&out));
    out
}

fn frame(index: u64, durable: u64, record: &[u8]) -> Vec<u8> {
    let mut after = Vec::new();
    after.put_u64(index);
    after.put_u64(durable);
    after.put_u32(1);
    after.put_slice(record);
    let len = (after.len() as u32 - 16).to_be_bytes();
    let crc = crc32c::crc32c_append(crc32c::crc32c(&len), &after);
    [b"HWmf".as_slice(), &len, &crc.to_be_bytes(), &after].concat()
}

fn journal() -> Vec<u8> {
    let mut journal = header(b"HWMETAJ\n", 1);
    for (index, record) in (1..).zip(commits()) {
        journal.extend(frame(index, index - 1, &record));
    }
    journal
}

fn world_with(seed: u64, files: &[(&str, &[u8])]) -> TestRuntime {
    let world = TestRuntime::new(seed);
    world.disk().create_dir(DIR).expect("an empty disk");
    for (path, content) in files {
        let file = world.disk().create(path).expect("an empty disk");
        file.append(&[content]).expect("an empty disk");
    }
    world
}

fn check(state: &MetadataState) {
    assert_eq!(&**state.cluster_id(), "ABCDEFGHIJKLMNOPQRSTUV");
    let topic = state.topic("orders").expect("it was made");
    assert_eq!(topic.configs["retention.ms"], "5000");
    let partition = &topic.partitions[0];
    assert_eq!(partition.leader, Some(BrokerId(1)));
    assert_eq!(partition.leader_epoch, LeaderEpoch(3));
    assert_eq!(partition.in_sync, [BrokerId(1)]);
}

#[test]
fn a_dir_of_version_1_is_taken_over_and_stays_so() {
    let world = world_with(1, &[(&journal_path(1), &journal())]);
    let open = |world: &TestRuntime| {
        let (statics, options) = (StaticSettings::default(), MetadataOptions::default());
        let opened = world.block_on(Metadata::open(world.clone(), statics, options));
        opened.expect("the folder is good").0
    };
    check(&open(&world).state());
    let world = world.kill();
    check(&open(&world).state());
    assert!(world.disk().list(DIR).is_err(), "the old folder is gone");
}

#[test]
fn a_torn_end_is_left_out_and_damage_before_it_is_an_error() {
    let whole = journal();
    let last = whole.len() - frame(3, 2, &commits()[2]).len();
    for cut in last + 1..whole.len() {
        let world = world_with(1, &[(&journal_path(1), &whole[..cut])]);
        let found = recover(world.disk()).expect("a torn end").expect("a state");
        assert_eq!(found.state.topic_count(), 0);
        assert_eq!(found.cut.expect("it was cut").at, last as u64);
    }
    let mut damaged = whole;
    damaged[HEADER_LEN + 40] ^= 1;
    let world = world_with(1, &[(&journal_path(1), &damaged)]);
    let error = recover(world.disk()).expect_err("a later frame proves it");
    assert!(matches!(error, RecoverError::Damaged { .. }), "{error}");
}

#[test]
fn random_damage_is_refused_or_cut_and_nothing_panics() {
    for seed in 0..2_000 {
        let draws = TestRuntime::new(seed);
        let mut bytes = journal();
        for _ in 0..=draws.draw("damage") % 3 {
            let at = draws.draw("damage") as usize % bytes.len();
            match draws.draw("damage") % 3 {
                0 => bytes[at] ^= 1 << (draws.draw("damage") % 8),
                1 => bytes.truncate(at.max(1)),
                _ => bytes.extend_from_within(at..),
            }
        }
        let world = world_with(seed, &[(&journal_path(1), &bytes)]);
        if let Ok(Some(found)) = recover(world.disk()) {
            let _ = found.state.topics().count();
        }
    }
}
