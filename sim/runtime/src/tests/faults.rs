//! Tests of injected faults: failed syncs, full disks, read errors and bit flips.

use highwater_runtime::{DiskBackend, DiskErrorKind};

use super::now;
use crate::{CrashPoint, SimDisk, Tear};

#[test]
fn a_failed_sync_leaves_new_bytes_cached_but_the_next_sync_does_not_persist_them() {
    for seed in 0..50 {
        let disk = SimDisk::new(seed);
        disk.set_faults(|faults| faults.write_back_permille = 0);
        let file = disk.create("a").expect("create");
        now(disk.sync_dir("")).expect("sync_dir");
        file.append(&[&[7; 100]]).expect("append");
        disk.fail_syncs(1);
        let refused = now(file.sync()).expect_err("injected failure");
        assert!(
            matches!(refused.kind, DiskErrorKind::Failed(_)),
            "{refused}"
        );
        assert_eq!(disk.read("a").expect("cached")[..], [7; 100]);
        now(file.sync()).expect("the kernel reports an error once");
        disk.power_loss_with(Tear {
            unit: 512,
            keep_percent: 100,
        });
        let content = disk.reboot().read("a").expect("named");
        assert!(
            content.iter().all(|byte| *byte == 0),
            "seed {seed}: {content:?}"
        );
    }
}

#[test]
fn rewritten_bytes_after_a_failed_sync_become_durable() {
    let disk = SimDisk::new(3);
    let file = disk.create("a").expect("create");
    now(disk.sync_dir("")).expect("sync_dir");
    file.append(&[b"abc"]).expect("append");
    disk.fail_syncs(1);
    now(file.sync()).expect_err("injected failure");
    file.truncate(0).expect("truncate");
    file.append(&[b"abc"]).expect("append");
    now(file.sync()).expect("sync");
    disk.power_loss_with(Tear {
        unit: 1,
        keep_percent: 0,
    });
    assert_eq!(disk.reboot().read("a").expect("named"), "abc");
}

#[test]
fn bytes_written_again_after_a_failed_sync_and_a_kill_become_durable() {
    let (mut there, mut evicted) = (0, 0);
    for seed in 0..50 {
        let disk = SimDisk::new(seed);
        disk.set_faults(|faults| faults.write_back_permille = 0);
        let file = disk.create("a").expect("create");
        now(disk.sync_dir("")).expect("sync_dir");
        file.append(&[b"abc"]).expect("append");
        disk.fail_syncs(1);
        now(file.sync()).expect_err("injected failure");
        disk.kill();
        let disk = disk.reboot();
        let file = disk.open("a").expect("named");
        let found = disk.read("a").expect("cached");
        match &found[..] {
            b"abc" => there += 1,
            _ => evicted += 1,
        }
        file.rewrite(0, &found).expect("equal bytes");
        now(file.sync()).expect("sync");
        disk.power_loss_with(Tear {
            unit: 1,
            keep_percent: 0,
        });
        assert_eq!(disk.reboot().read("a").expect("named"), found);
    }
    assert!(there > 0 && evicted > 0, "{there} there, {evicted} evicted");
}

#[test]
fn rewriting_different_bytes_is_a_violation() {
    let disk = SimDisk::new(1);
    let file = disk.create("a").expect("create");
    file.append(&[b"abc"]).expect("append");
    file.rewrite(1, b"x").expect("the write succeeds");
    assert_eq!(disk.take_violations().len(), 1);
}

#[test]
fn a_full_disk_rejects_the_whole_append_and_frees_space_with_the_file() {
    let disk = SimDisk::new(1);
    let file = disk.create("a").expect("create");
    file.append(&[&[1; 60]]).expect("append");
    disk.set_free(10);
    assert_eq!(
        file.append(&[&[2; 6], &[3; 5]]).expect_err("full").kind,
        DiskErrorKind::Full
    );
    assert_eq!((file.len(), disk.volume().free_bytes), (60, 10));
    file.append(&[&[2; 10]]).expect("fits exactly");
    disk.remove("a").expect("remove");
    assert_eq!(disk.volume().free_bytes, 0, "an open file holds its space");
    drop(file);
    assert_eq!(disk.volume().free_bytes, 70);
}

#[test]
fn publish_on_a_full_disk_keeps_the_old_content_and_leaves_no_temporary_file() {
    let disk = SimDisk::new(1);
    now(disk.publish("a", "old".into())).expect("publish");
    disk.set_free(2);
    let refused = now(disk.publish("a", "newer".into())).expect_err("full");
    assert_eq!((refused.op, refused.kind), ("publish", DiskErrorKind::Full));
    assert_eq!(disk.read("a").expect("kept"), "old");
    assert_eq!(disk.list("").expect("list").len(), 1);
}

#[test]
fn a_read_only_disk_rejects_writes_and_serves_reads() {
    let disk = SimDisk::new(1);
    let file = disk.create("a").expect("create");
    file.append(&[b"x"]).expect("append");
    disk.set_faults(|faults| faults.read_only = true);
    let kinds = [
        file.append(&[b"y"]).expect_err("append").kind,
        file.truncate(0).expect_err("truncate").kind,
        disk.create("b").map(drop).expect_err("create").kind,
        disk.create_dir("d").expect_err("create_dir").kind,
        disk.remove("a").expect_err("remove").kind,
        disk.rename("a", "b").expect_err("rename").kind,
        now(disk.publish("a", "z".into()))
            .expect_err("publish")
            .kind,
    ];
    assert!(
        kinds.iter().all(|kind| *kind == DiskErrorKind::ReadOnly),
        "{kinds:?}"
    );
    assert_eq!(disk.read("a").expect("read"), "x");
}

#[test]
fn reads_and_appends_fail_as_often_as_asked() {
    let disk = SimDisk::new(1);
    let file = disk.create("a").expect("create");
    file.append(&[b"x"]).expect("append");
    disk.fail_reads(2);
    assert!(file.view(0, 1).is_err() && file.read_at(0, &mut [0]).is_err());
    assert!(file.view(0, 1).is_ok());
    disk.fail_appends(1);
    assert!(file.append(&[b"yyyy"]).is_err());
    assert!(
        (1..=5).contains(&file.len()),
        "part of a failed append may be there"
    );
    assert!(file.append(&[b"z"]).is_ok());
}

#[test]
fn a_flipped_bit_is_read_and_survives_power_loss() {
    let disk = SimDisk::new(1);
    now(disk.publish("a", "abc".into())).expect("publish");
    assert!(disk.corrupt("a", 1, 0));
    assert!(!disk.corrupt("a", 3, 0) && !disk.corrupt("b", 0, 0));
    assert_eq!(disk.read("a").expect("read"), "acc");
    disk.power_loss();
    assert_eq!(disk.reboot().read("a").expect("read"), "acc");
}

#[test]
fn an_append_after_seal_is_a_violation() {
    let disk = SimDisk::new(1);
    let file = disk.create("a").expect("create");
    file.seal().expect("seal");
    file.append(&[b"x"]).expect("append");
    assert_eq!(disk.take_violations().len(), 1);
}

#[test]
fn the_same_seed_produces_the_same_disk() {
    let run = |seed| {
        let disk = SimDisk::new(seed);
        let file = disk.create("a").expect("create");
        now(disk.sync_dir("")).expect("sync_dir");
        for part in 0..50_u8 {
            file.append(&[&[part; 33]]).expect("append");
        }
        disk.power_loss_with(Tear {
            unit: 7,
            keep_percent: 50,
        });
        disk.reboot().read("a").expect("named")
    };
    assert_eq!(run(5), run(5));
    assert_ne!(run(5), run(6));
}

#[test]
fn a_sector_is_unreadable_until_it_is_written_again() {
    let disk = SimDisk::new(1);
    let file = disk.create("a").expect("create");
    file.append(&[&[7; 1_000]]).expect("append");
    assert!(disk.make_unreadable("a", 512, 100) && !disk.make_unreadable("b", 0, 1));
    assert!(file.view(0, 512).is_ok() && file.view(612, 10).is_ok());
    assert!(file.view(500, 20).is_err() && file.read_at(611, &mut [0; 5]).is_err());
    assert!(!disk.is_readable("a"));
    file.rewrite(512, &[7; 100]).expect("equal bytes");
    assert!(disk.is_readable("a") && file.view(0, 1_000).is_ok());
}

#[test]
fn a_stale_read_returns_the_previous_content_once() {
    let disk = SimDisk::new(1);
    let file = disk.create("a").expect("create");
    file.append(&[b"abcdef"]).expect("append");
    assert!(disk.inject_stale_read("a", 2, 2));
    assert_eq!(file.view(1, 4).expect("view")[..], *b"b\0\0e");
    assert_eq!(file.view(1, 4).expect("view")[..], *b"bcde");
}

#[test]
fn a_cache_that_reverts_shows_the_old_bytes_after_a_failed_sync() {
    let disk = SimDisk::new(1);
    disk.set_faults(|faults| (faults.write_back_permille, faults.cache_reverts) = (0, true));
    let file = disk.create("a").expect("create");
    file.append(&[b"abc"]).expect("append");
    now(file.sync()).expect("sync");
    file.append(&[b"def"]).expect("append");
    disk.fail_syncs(1);
    now(file.sync()).expect_err("injected failure");
    assert_eq!(disk.read("a").expect("cached")[..], *b"abc\0\0\0");
}

#[test]
fn syncs_can_fail_with_disk_full_and_directory_syncs_can_fail() {
    let disk = SimDisk::new(1);
    let file = disk.create("a").expect("create");
    file.append(&[b"abc"]).expect("append");
    disk.fail_syncs_disk_full(1);
    let refused = now(file.sync()).expect_err("the disk is full");
    assert_eq!((refused.op, refused.kind), ("sync", DiskErrorKind::Full));
    disk.fail_dir_syncs(2);
    assert!(now(disk.sync_dir("")).is_err());
    disk.end_failures();
    assert!(now(disk.sync_dir("")).is_ok() && now(file.sync()).is_ok());
}

#[test]
fn nothing_changes_after_a_crash_point() {
    let disk = SimDisk::new(1);
    disk.set_crash_point(Some(CrashPoint {
        op: "create".to_owned(),
        file: ".msg".to_owned(),
    }));
    disk.create("a").expect("not meant");
    let file = disk.create("1.msg").expect("the last step");
    assert!(
        disk.is_crash_point_reached() && file.append(&[b"x"]).is_err() && disk.create("b").is_err()
    );
    disk.power_loss_with(Tear {
        unit: 1,
        keep_percent: 100,
    });
    let disk = disk.reboot();
    assert!(!disk.is_crash_point_reached());
    assert_eq!(disk.read("1.msg").expect("kept"), "");
}

#[test]
fn a_kill_discards_the_changes_since_the_freeze() {
    let disk = SimDisk::new(1);
    let file = disk.create("a").expect("create");
    file.append(&[b"before"]).expect("append");
    disk.freeze();
    file.append(&[b"after"]).expect("append");
    disk.rename("a", "b").expect("rename");
    disk.kill();
    assert_eq!(disk.reboot().read("a").expect("named")[..], *b"before");
}
