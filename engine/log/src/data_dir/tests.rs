//! Tests of the data directory: identity, rejected directories, and state after a crash.

use highwater_sim_runtime::{Tear, TestRuntime};
use highwater_types::{LeaderEpoch, Offset, SegmentNo, TopicPartition};

use super::partitions::parse_dir_name;
use super::*;

fn options() -> DataDirOptions {
    DataDirOptions {
        node_id: BrokerId(1),
        supported: LevelRange::RELEASED,
        ignored: vec!["LOCK".to_owned()],
    }
}

fn open(rt: &TestRuntime) -> Result<DataDir, DataDirError> {
    rt.block_on(DataDir::open(rt, options()))
}

fn entry(synced: u64) -> LogCheckpoint {
    LogCheckpoint {
        clean: true,
        segment: SegmentNo(3),
        position: 99,
        synced: Offset(synced),
        log_start: Offset(1),
        next_segment: SegmentNo(4),
        max_timestamp: -1,
        first_timestamp: 7,
        producers_empty: true,
        epoch_newest: Some(LeaderEpoch(2)),
    }
}

const NOTHING_KEPT: Tear = Tear {
    unit: 512,
    keep_percent: 0,
};

#[test]
fn an_empty_directory_is_initialized_durably() {
    let rt = TestRuntime::new(1);
    rt.disk().create("LOCK").expect("an empty disk");
    let dir = open(&rt).expect("an empty directory");
    assert!(dir.is_new() && !dir.was_clean());
    assert_eq!(dir.level(), LevelRange::RELEASED.min);
    let rt = rt.power_loss(NOTHING_KEPT);
    let again = open(&rt).expect("ours");
    assert!(!again.is_new());
}

#[test]
fn a_foreign_directory_is_rejected_unchanged() {
    let rt = TestRuntime::new(1);
    rt.disk().create("thesis.tex").expect("an empty disk");
    let error = open(&rt).err();
    assert_eq!(
        error,
        Some(DataDirError::Foreign {
            found: "thesis.tex".to_owned()
        })
    );
    assert_eq!(rt.disk().list("").expect("no I/O error").len(), 1);
}

#[test]
fn a_wrong_identity_and_corruption_are_rejected_with_the_file_name() {
    let rt = TestRuntime::new(1);
    open(&rt).expect("an empty directory");
    let file = || META.to_owned();
    let other = DataDirOptions {
        node_id: BrokerId(2),
        ..options()
    };
    let error = rt.block_on(DataDir::open(&rt, other)).err();
    let (found, expected) = (BrokerId(1), BrokerId(2));
    assert_eq!(
        error,
        Some(DataDirError::OtherNode {
            file: file(),
            found,
            expected
        })
    );
    rt.sim_disk().corrupt(META, 7, 2);
    assert_eq!(
        open(&rt).err(),
        Some(DataDirError::Corrupt { file: file() })
    );
}

#[test]
fn a_directory_with_a_file_of_another_release_is_rejected_unchanged() {
    let (level, supported) = (ClusterLevel(9), LevelRange::RELEASED);
    let unknown = |file, magic| (file, magic, DiskError::unknown_format(file).into());
    for (file, magic, expected) in [
        (META, b"HWDR", UnsupportedLevel { level, supported }.into()),
        unknown(CHECKPOINT, b"HWCP"),
        unknown("incarnations", b"HWIN"),
        unknown("possible-loss", b"HWPL"),
    ] {
        let rt = TestRuntime::new(1);
        rt.block_on(open(&rt).expect("it is empty").close([]))
            .expect("space");
        let content = crate::coding::finish(crate::coding::begin(*magic, 9));
        rt.block_on(rt.disk().publish(file, content.clone()))
            .expect("space");
        let before = rt.disk().list("");
        assert_eq!(open(&rt).err(), Some(expected));
        assert_eq!(
            (rt.disk().list(""), rt.disk().read(file)),
            (before, Ok(content))
        );
    }
}

#[test]
fn a_raised_level_is_durable_and_never_falls() {
    let (rt, level) = (TestRuntime::new(1), ClusterLevel::TESTING);
    let newer = DataDirOptions {
        supported: LevelRange::up_to(level),
        ..options()
    };
    let dir = rt
        .block_on(DataDir::open(&rt, newer.clone()))
        .expect("it is empty");
    assert_eq!(dir.level(), newer.supported.min);
    for raised in [level, ClusterLevel::FIRST] {
        rt.block_on(dir.raise_level(raised)).expect("space");
        assert_eq!(dir.level(), level);
    }
    let rt = rt.power_loss(NOTHING_KEPT);
    assert!(matches!(open(&rt), Err(DataDirError::Level(it)) if it.level == level));
    assert_eq!(
        rt.block_on(DataDir::open(&rt, newer))
            .map(|data_dir| data_dir.level()),
        Ok(level)
    );
}

#[test]
fn the_clean_shutdown_marker_is_consumed_by_the_next_startup() {
    let rt = TestRuntime::new(1);
    let dir = open(&rt).expect("an empty directory");
    let topic_id = TopicId([4; 16]);
    rt.block_on(dir.close([(topic_id, 0, entry(50))]))
        .expect("space");
    let rt = rt.power_loss(NOTHING_KEPT);
    let dir = open(&rt).expect("ours");
    assert!(dir.was_clean());
    assert_eq!(dir.checkpoint_of(topic_id, 0), Some(entry(50)));
    assert_eq!(dir.checkpoint_of(topic_id, 1), None);
    let rt = rt.power_loss(NOTHING_KEPT);
    let dir = open(&rt).expect("ours");
    assert!(
        !dir.was_clean(),
        "a run that crashes while it loads was not clean"
    );
    assert_eq!(dir.checkpoint_of(topic_id, 0), Some(entry(50)));
}

#[test]
fn a_shutdown_after_a_disk_error_is_not_fully_synced() {
    let rt = TestRuntime::new(1);
    let dir = open(&rt).expect("an empty directory");
    for clean in [true, false] {
        let last = LogCheckpoint { clean, ..entry(50) };
        let whole = LogCheckpoint {
            clean: true,
            ..entry(9)
        };
        let logs = [(TopicId([4; 16]), 0, whole), (TopicId([4; 16]), 1, last)];
        rt.block_on(dir.close(logs)).expect("space");
        let next = open(&rt).expect("ours");
        assert!(next.was_clean());
        assert_eq!(next.was_fully_synced(), clean);
    }
}

#[test]
fn a_checkpoint_file_is_intact_or_detected_as_corrupt() {
    let rt = TestRuntime::new(1);
    let dir = open(&rt).expect("an empty directory");
    let topic_id = TopicId([4; 16]);
    for synced in 0..3 {
        rt.block_on(dir.publish_checkpoint([(topic_id, 0, entry(synced))]))
            .expect("space");
    }
    let len = rt.disk().read(CHECKPOINT).expect("published").len() as u64;
    for bit in 0..len * 8 {
        rt.sim_disk().corrupt(CHECKPOINT, bit / 8, (bit % 8) as u8);
        let dir = open(&rt).expect("a corrupt checkpoint is not fatal");
        assert!(dir.checkpoint_was_corrupt(), "bit {bit}");
        assert_eq!(dir.checkpoint_of(topic_id, 0), Some(entry(1)), "bit {bit}");
        rt.sim_disk().corrupt(CHECKPOINT, bit / 8, (bit % 8) as u8);
    }
    assert_eq!(
        open(&rt).expect("ours").checkpoint_of(topic_id, 0),
        Some(entry(2))
    );
    // Simulate a crash before the new file is renamed.
    rt.disk().remove(CHECKPOINT).expect("the file exists");
    let dir = open(&rt).expect("ours");
    assert_eq!(dir.checkpoint_of(topic_id, 0), Some(entry(1)));
    assert!(!dir.checkpoint_was_corrupt());
}

#[test]
fn deleting_a_partition_frees_its_name_and_removes_its_files_later() {
    let rt = TestRuntime::new(1);
    let dir = open(&rt).expect("an empty directory");
    let name = TopicPartition {
        topic: "a-b".into(),
        partition: 10,
    };
    let topic_id = TopicId([0xab; 16]);
    for _ in 0..2 {
        rt.disk().create_dir("a-b-10").expect("space");
        let file = rt.disk().create("a-b-10/0.msg").expect("a new directory");
        file.append(&[b"x"]).expect("space");
        assert_eq!(dir.partitions(), Ok(vec![name.clone()]));
        rt.block_on(dir.delete_partition(&name, topic_id))
            .expect("space");
        assert_eq!(dir.partitions(), Ok(vec![]));
    }
    let rt = rt.kill();
    let dir = open(&rt).expect("ours");
    assert_eq!(dir.remove_deleted(), Ok(1));
    assert_eq!(dir.remove_deleted(), Ok(0));
    rt.block_on(dir.delete_partition(&name, topic_id))
        .expect("it is gone already");
}

#[test]
fn only_names_of_partitions_are_partitions() {
    assert_eq!(
        parse_dir_name("a-0").map(|name| name.to_string()),
        Some("a-0".to_owned())
    );
    for name in [
        "a",
        "-0",
        "a-",
        "a-01",
        "a-x",
        "~00-1",
        "a b-1",
        "a-4294967296",
    ] {
        assert_eq!(parse_dir_name(name), None, "{name}");
    }
}

#[test]
fn possible_losses_survive_a_power_loss_until_cleared() {
    let rt = TestRuntime::new(1);
    let data_dir = open(&rt).expect("an empty directory");
    rt.block_on(data_dir.record_possible_loss(TopicId([7; 16]), 3));
    let rt = rt.power_loss(NOTHING_KEPT);
    let data_dir = open(&rt).expect("its own directory");
    assert_eq!(
        data_dir.possible_losses(),
        [TopicIdPartition::new(TopicId([7; 16]), 3)].into()
    );
    rt.sim_disk().fail_dir_syncs(1);
    assert!(rt.block_on(data_dir.clear_possible_losses()).is_err());
    rt.block_on(data_dir.clear_possible_losses())
        .expect("it syncs");
    let rt = rt.power_loss(NOTHING_KEPT);
    assert!(open(&rt).expect("again").possible_losses().is_empty());
}

#[test]
fn same_boot_holds_after_a_kill_but_not_after_a_power_loss() {
    let rt = TestRuntime::new(1);
    open(&rt).expect("an empty directory");
    let trust = PageCacheTrust::default();
    trust.mark_trusted(rt.disk());
    let rt = rt.kill();
    assert!(open(&rt).expect("its own directory").same_boot());
    rt.block_on(rt.disk().sync_dir("")).expect("it syncs");
    let rt = rt.power_loss(Tear {
        unit: 1,
        keep_percent: 100,
    });
    let data_dir = open(&rt).expect("its own directory");
    assert_eq!(
        (data_dir.trusts_page_cache(), data_dir.same_boot()),
        (true, false)
    );
    // The next run marks the page cache as trusted again, with the new boot id.
    trust.mark_trusted(rt.disk());
    assert!(open(&rt.kill()).expect("again").same_boot());
}

#[test]
fn an_old_copy_of_the_directory_lacks_later_incarnations() {
    let mut rt = TestRuntime::new(1);
    let dir = open(&rt).expect("an empty directory");
    assert!(dir.incarnations().is_empty(), "none was registered");
    rt.block_on(dir.confirm_incarnation(5));
    let copy = rt.sim_disk().image();
    // The file lists the incarnations that may have registered before dying, and their predecessor.
    for start in 6..200 {
        rt = rt.power_loss(NOTHING_KEPT);
        let dir = open(&rt).expect("ours");
        assert_eq!(dir.incarnations().first(), Some(&5));
        assert_eq!(dir.incarnations().last(), Some(&(start - 1)));
        rt.block_on(dir.add_incarnation(start))
            .expect("a sound disk");
    }
    rt = rt.power_loss(NOTHING_KEPT);
    rt.block_on(open(&rt).expect("ours").confirm_incarnation(200));
    rt = rt.power_loss(NOTHING_KEPT);
    assert_eq!(open(&rt).expect("ours").incarnations(), [200]);
    rt.sim_disk().kill();
    rt.sim_disk().restore(copy);
    assert_eq!(open(&rt.kill()).expect("ours").incarnations(), [5]);
}

#[test]
fn after_any_disk_fault_the_file_lists_the_registering_incarnation_or_none() {
    type Trouble = fn(&TestRuntime);
    let troubles: [(&str, Trouble); 5] = [
        ("full", |rt| rt.sim_disk().set_free(0)),
        ("a sync fails", |rt| rt.sim_disk().fail_syncs(1)),
        ("directory syncs fail", |rt| rt.sim_disk().fail_dir_syncs(3)),
        ("unreadable", |rt| {
            assert!(rt.sim_disk().make_unreadable("incarnations", 0, 1))
        }),
        ("removed in memory", |rt| {
            drop(rt.disk().remove("incarnations"))
        }),
    ];
    for seed in 0..16 {
        for (name, trouble) in troubles {
            let rt = TestRuntime::new(seed);
            rt.block_on(
                open(&rt)
                    .expect("an empty directory")
                    .confirm_incarnation(5),
            );
            let rt = rt.kill();
            trouble(&rt);
            let dir = open(&rt).expect("ours");
            while rt.block_on(dir.add_incarnation(6)).is_err() {}
            let rt = rt.power_loss(NOTHING_KEPT);
            let is_there = rt.sim_disk().peek("incarnations", |_| ()).is_some();
            let starts = open(&rt).expect("ours").incarnations().to_vec();
            assert!(
                !is_there || starts == [5, 6],
                "seed {seed}, {name}: {starts:?}"
            );
        }
    }
}
