//! Which files and directories count: leftovers, foreign entries and snapshots.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::symlink;
use std::process::Command;

use super::*;
use crate::ReadError;

/// Segments at 0, 2 and 4, and the result of cleaning the first two.
fn swapped() -> Fixture {
    let fixture = Fixture::new();
    for base in [0, 2, 4] {
        fixture.segment(base, &v2(base as i64, &[1, 1]));
    }
    fixture.write(&name(0, "log.swap"), &[v2(1, &[1]), v2(2, &[1])].concat());
    fixture.write(&name(0, "index.swap"), b"");
    fixture
}

#[test]
fn a_swap_file_replaces_the_segments_that_it_covers() {
    let fixture = swapped();
    fixture.write(&name(0, "timeindex.swap"), b"");
    assert_eq!(fixture.offsets(), [1, 2, 4, 5]);
    assert_eq!(
        fixture.faults(),
        [(0, FaultKind::Leftover, FaultClass::Note); 3]
    );
}

#[test]
fn a_swap_file_is_ignored_while_a_cleaned_file_remains() {
    let fixture = swapped();
    fixture.write(&name(0, "timeindex.cleaned"), b"");
    assert_eq!(fixture.offsets(), [0, 1, 2, 3, 4, 5]);
}

#[test]
fn special_files_and_odd_names_are_foreign_and_never_opened() {
    let fixture = Fixture::of(&v2(0, &[1]));
    for fifo in [
        &name(1, "log"),
        "partition.metadata",
        "../log-start-offset-checkpoint",
    ] {
        let made = Command::new("mkfifo").arg(fixture.path(fifo)).status();
        assert!(made.expect("mkfifo starts").success());
    }
    symlink("/dev/zero", fixture.path(&name(2, "log"))).expect("a link");
    symlink("loop", fixture.path("loop")).expect("a link");
    fs::create_dir(fixture.path(&name(3, "log"))).expect("a directory");
    for odd in [
        "99999999999999999999.log",
        "+0000000000000000004.log",
        "5.log",
    ] {
        fixture.write(odd, &v2(5, &[1]));
    }
    // Some file systems reject a name that is not UTF-8.
    let has_bytes = fs::write(fixture.path("").join(OsStr::from_bytes(b"\xff\n")), "").is_ok();
    assert_eq!(fixture.offsets(), [0]);
    let faults = fixture.faults();
    let foreign = faults.iter().filter(|fault| fault.1 == FaultKind::Foreign);
    assert_eq!(foreign.count(), 8 + usize::from(has_bytes));
}

#[test]
fn a_segment_behind_a_broken_link_is_an_error() {
    let fixture = Fixture::of(&v2(0, &[1]));
    symlink("missing", fixture.path(&name(1, "log"))).expect("a link");
    let dir = DataDir::open(fixture.0.path()).expect("a data directory");
    assert!(matches!(
        dir.partitions[0].open(),
        Err(ReadError::Io { .. })
    ));
}

#[test]
fn partitions_are_listed_by_topic_and_number() {
    let fixture = Fixture::new();
    for name in [
        "t-10",
        "t-9",
        "t-1-2",
        "t-01",
        "t-2147483648",
        "-0",
        "t-3.ab-delete",
    ] {
        fs::create_dir(fixture.0.path().join(name)).expect("a directory");
    }
    let dir = DataDir::open(fixture.0.path()).expect("a data directory");
    let listed = dir.partitions.iter().map(|it| (&*it.topic, it.partition));
    assert_eq!(
        Vec::from_iter(listed),
        [("t", 0), ("t", 9), ("t", 10), ("t-1", 2)]
    );
    let kinds = dir.faults.listed().iter().map(|fault| fault.kind.name());
    assert_eq!(
        Vec::from_iter(kinds),
        ["foreign", "foreign", "foreign", "leftover"]
    );
    let empty = DataDir::open(&fixture.path(""));
    assert!(matches!(empty, Err(ReadError::NotKafka { .. })));
}

#[test]
fn the_checksum_of_a_producer_snapshot_is_verified() {
    let fixture = Fixture::of(&v2(0, &[1]));
    let sum = crc::crc32c(&[0; 4]).to_be_bytes();
    fixture.write(&name(1, "snapshot"), &[&[0, 1][..], &sum, &[0; 4]].concat());
    assert_eq!(fixture.faults(), []);
    fixture.write(&name(1, "snapshot"), &[&[0, 1][..], &sum, &[1; 4]].concat());
    assert_eq!(
        fixture.faults(),
        [(0, FaultKind::Snapshot, FaultClass::Index)]
    );
}
