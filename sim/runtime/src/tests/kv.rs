//! Tests of the index store: batches, ordering, and prefix durability after a crash.

use bytes::Bytes;
use highwater_runtime::{DiskBackend, KvBackend, KvError, KvOp};

use super::now;
use crate::{SimDisk, SimKv, Tear};

fn put(key: impl Into<Bytes>, value: impl Into<Bytes>) -> KvOp {
    KvOp::Put {
        key: key.into(),
        value: value.into(),
    }
}

#[test]
fn floor_and_scan_return_ordered_results_within_bounds() {
    let kv = SimKv::open(&SimDisk::new(1), "kv").expect("open");
    kv.write(&[put("a", "1"), put("c", "3"), put("e", "5")])
        .expect("write");
    let found = |low: &str, key: &str| {
        kv.floor(low.as_bytes(), key.as_bytes())
            .expect("floor")
            .map(|(key, _)| key)
    };
    assert_eq!(found("a", "d"), Some("c".into()));
    assert_eq!(found("a", "c"), Some("c".into()));
    assert_eq!(found("d", "d"), None);
    assert_eq!(found("e", "a"), None);
    let entries = kv.scan(b"a", b"e", 9).expect("scan");
    assert_eq!(
        entries.iter().map(|(k, _)| &k[..]).collect::<Vec<_>>(),
        [b"a", b"c"]
    );
    assert_eq!(kv.scan(b"", b"z", 1).expect("scan").len(), 1);
    kv.write(&[KvOp::DeleteRange {
        from: "b".into(),
        to: "e".into(),
    }])
    .expect("write");
    assert_eq!(kv.get(b"c"), Ok(None));
    assert_eq!(kv.get(b"e"), Ok(Some("5".into())));
}

/// Counts the batches in the store, and asserts that each is complete and that there are no gaps.
fn whole_batches(kv: &SimKv) -> usize {
    let mut count = 0;
    while let Some(value) = kv.get(format!("a{count}").as_bytes()).expect("get") {
        let twin = kv.get(format!("b{count}").as_bytes()).expect("get");
        assert_eq!(twin, Some(value), "batch {count} is incomplete");
        count += 1;
    }
    let rest = kv.scan(b"", b"~", 10_000).expect("scan").len();
    assert_eq!(rest, 2 * count, "a batch after batch {count} is there");
    count
}

#[test]
fn a_crash_keeps_a_prefix_of_whole_batches_and_everything_synced() {
    let mut lossy = 0;
    for seed in 0..200_u64 {
        let disk = SimDisk::new(seed);
        let kv = SimKv::open(&disk, "kv").expect("open");
        for batch in 0..20 {
            let value = format!("value {batch}");
            kv.write(&[
                put(format!("a{batch}"), value.clone()),
                put(format!("b{batch}"), value),
            ])
            .expect("write");
            if batch == 9 {
                now(kv.sync()).expect("sync");
            }
        }
        if seed % 2 == 0 {
            disk.kill();
        } else {
            disk.power_loss_with(Tear {
                unit: 7,
                keep_percent: 50,
            });
        }
        let kept = whole_batches(&SimKv::open(&disk.reboot(), "kv").expect("open"));
        assert!(
            kept >= 10,
            "seed {seed}: a synced batch is gone, {kept} left"
        );
        lossy += u32::from(kept < 20);
    }
    assert!(lossy > 50, "crashes lost something {lossy} times only");
}

#[test]
fn a_store_without_any_sync_opens_after_every_crash() {
    for seed in 0..100 {
        let disk = SimDisk::new(seed);
        let kv = SimKv::open(&disk, "kv").expect("open");
        for batch in 0..8 {
            kv.write(&[put(format!("a{batch}"), "x"), put(format!("b{batch}"), "x")])
                .expect("write");
        }
        disk.power_loss_with(Tear {
            unit: 1,
            keep_percent: 50,
        });
        whole_batches(&SimKv::open(&disk.reboot(), "kv").expect("open"));
    }
}

#[test]
fn a_corrupt_store_reports_corruption_until_it_is_destroyed() {
    let disk = SimDisk::new(1);
    let kv = SimKv::open(&disk, "kv").expect("open");
    kv.write(&[put("a", "1")]).expect("write");
    drop(kv);
    disk.corrupt_kv("kv");
    assert!(matches!(
        SimKv::open(&disk, "kv"),
        Err(KvError::Corrupt { .. })
    ));
    SimKv::destroy(&disk, "kv").expect("destroy");
    SimKv::destroy(&disk, "kv").expect("nothing to do");
    assert_eq!(SimKv::open(&disk, "kv").expect("open").get(b"a"), Ok(None));
}

#[test]
fn a_full_disk_stops_writes_but_not_reads() {
    let disk = SimDisk::new(1);
    let kv = SimKv::open(&disk, "kv").expect("open");
    kv.write(&[put("a", "1")]).expect("write");
    disk.set_free(0);
    while kv.write(&[put("b", "2")]).is_ok() {}
    now(kv.sync()).expect_err("the store rejects writes");
    assert!(kv.write(&[put("b", "2")]).is_err());
    assert_eq!(kv.get(b"a"), Ok(Some("1".into())));
    assert!(disk.list("kv").is_ok());
}

/// A crash tears a frame and so discards the frames after it. New frames take their place, and
/// power is lost again: the discarded frames must not reappear. Small batches of equal size make
/// the positions match.
#[test]
fn frames_discarded_by_a_crash_never_reappear() {
    for seed in 0..3_000 {
        let mut disk = SimDisk::new(seed);
        let mut lives: Vec<Vec<String>> = Vec::new();
        for life in 0..4 {
            let kv = SimKv::open(&disk, "kv").expect("it opens");
            let all = kv.scan(b"", b"~", 10_000).expect("scan");
            let found: Vec<String> = all
                .iter()
                .map(|(_, value)| String::from_utf8_lossy(value).into_owned())
                .collect();
            // After each crash the batches up to some point are there, in order, and a batch that
            // is gone never comes back.
            if let Some(before) = lives.last() {
                let is_prefix = found.len() <= before.len() && before[..found.len()] == found[..];
                assert!(
                    is_prefix,
                    "seed {seed}, life {life}: {found:?} of {before:?}"
                );
            }
            let mut now = found;
            for nth in 0..4 {
                let key = format!("{:04}", now.len());
                let value = format!("life {life}, batch {nth}");
                kv.write(&[put(key, value.clone())]).expect("write");
                now.push(value);
            }
            if life == 0 && seed % 2 == 0 {
                super::now(kv.sync()).expect("sync");
            }
            lives.push(now);
            disk.power_loss_with(Tear {
                unit: [1, 7, 16][(seed % 3) as usize],
                keep_percent: 50,
            });
            disk = disk.reboot();
        }
    }
}
