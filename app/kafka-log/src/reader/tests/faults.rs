//! Invalid batches: their position, their class, and what remains readable.

use super::*;
use crate::FaultClass::{Corrupt, Tail};
use crate::{Faults, UNVERIFIED_BYTES_MAX};

fn three_batches() -> [Vec<u8>; 3] {
    [v2(0, &[1]), v2(1, &[1]), v2(2, &[1])]
}

#[test]
fn a_cut_at_any_byte_is_a_tail_after_a_crash_and_corruption_after_a_clean_shutdown() {
    let first = v2(0, &[1]);
    let at = first.len() as u64;
    for last in [v2(1, &[1]), message(0, 0, 1, b"v"), message(1, 0, 1, b"v")] {
        let (crashed, clean) = (Fixture::new(), Fixture::new());
        clean.shut_down_cleanly();
        for cut in 1..last.len() {
            // The first seven bytes of the offset are zero.
            let (kind, class) = match cut {
                ..8 => (FaultKind::Zeros, Tail),
                _ => (FaultKind::Torn, Corrupt),
            };
            for (fixture, class) in [(&crashed, Tail), (&clean, class)] {
                fixture.segment(0, &[&first[..], &last[..cut]].concat());
                assert_eq!(fixture.faults(), [(at, kind, class)], "cut at {cut}");
                assert_eq!(fixture.offsets(), [0], "cut at {cut}");
            }
        }
    }
}

#[test]
fn a_fault_with_a_valid_batch_after_it_is_never_a_tail() {
    let at = v2(0, &[1]).len() as u64;
    for (byte, value, kind, offsets) in [
        (65, 0xff, FaultKind::Crc, &[0, 2][..]),
        (16, 3, FaultKind::Magic, &[0, 2]),
        (7, 0, FaultKind::Order, &[0, 2]),
        (0, 0x80, FaultKind::Order, &[0, 2]),
        (8, 0x80, FaultKind::Length, &[0]),
        (8, 0x7f, FaultKind::Length, &[0]),
        (11, 48, FaultKind::Length, &[0]),
        // This length alone would pass for a torn write.
        (10, 1, FaultKind::Length, &[0]),
    ] {
        let mut log = three_batches();
        log[1][byte] = value;
        let fixture = Fixture::of(&log.concat());
        assert_eq!(fixture.faults(), [(at, kind, Corrupt)], "byte {byte}");
        assert_eq!(fixture.offsets(), offsets, "byte {byte}");
    }
}

#[test]
fn a_fault_at_the_tail_hides_what_follows() {
    let mut log = three_batches();
    (log[1][65], log[2][65]) = (0xff, 0xff);
    let fixture = Fixture::of(&[log.concat(), vec![0; 100]].concat());
    assert_eq!(
        fixture.faults(),
        [(log[0].len() as u64, FaultKind::Crc, Tail)]
    );
}

#[test]
fn zeros_in_a_sealed_segment_are_corruption_if_offsets_are_missing() {
    for (next, class) in [(1, Tail), (2, Corrupt)] {
        let first = v2(0, &[1]);
        let fixture = Fixture::of(&[&first[..], &[0; 100]].concat());
        fixture.segment(next, &v2(next as i64, &[1]));
        assert_eq!(
            fixture.faults(),
            [(first.len() as u64, FaultKind::Zeros, class)]
        );
    }
}

#[test]
fn a_name_above_the_first_offset_loses_no_record() {
    let fixture = Fixture::new();
    fixture.segment(9, &three_batches().concat());
    assert_eq!(fixture.faults(), [(0, FaultKind::Name, Corrupt)]);
    assert_eq!(fixture.offsets(), [0, 1, 2]);
    assert_eq!(fixture.summary().log_end, Offset(3));
}

#[test]
fn contents_that_contradict_a_matching_checksum_are_skipped() {
    let patched = |at: usize, value: &[u8]| {
        let mut bytes = v2(0, &[1, 1]);
        bytes[at..at + value.len()].copy_from_slice(value);
        seal(&mut bytes);
        bytes
    };
    let [nested, ..] = wrappers(1, 0, &[0]);
    let [descending, ..] = wrappers(1, 1, &[1, 0]);
    for (case, bytes) in [
        ("codec", patched(22, &[5])),
        ("not gzip", patched(22, &[1])),
        ("count", patched(57, &i32::MAX.to_be_bytes())),
        ("last offset delta", patched(23, &[0; 4])),
        ("offset overflow", patched(0, &(i64::MAX - 1).to_be_bytes())),
        (
            "record length",
            patched(61, &[0xfe, 0xff, 0xff, 0xff, 0x0f]),
        ),
        ("empty wrapper", message(1, 1, 0, &gzip(b""))),
        ("nested wrapper", message(1, 1, 0, &gzip(&nested))),
        ("inner offsets", descending),
    ] {
        let fixture = Fixture::of(&[bytes, v2(2, &[1])].concat());
        assert_eq!(
            fixture.faults(),
            [(0, FaultKind::Records, Corrupt)],
            "{case}"
        );
        assert_eq!(fixture.offsets(), [2], "{case}");
    }
}

#[test]
fn a_decompression_bomb_is_stopped_at_its_first_invalid_record() {
    // 3000 MiB, as gzip members of 10 MiB.
    let bomb = gzip(&vec![0; 10 << 20]).repeat(300);
    let faults = Fixture::of(&message(1, 1, 0, &bomb)).summary().faults;
    assert!(faults.listed()[0].detail.contains("record 0"), "{faults:?}");
}

#[test]
fn a_huge_length_inside_the_file_is_checked_without_loading_it() {
    let mut header = v2(0, &[1]);
    let size = UNVERIFIED_BYTES_MAX as u32 + 1;
    header[8..12].copy_from_slice(&(size - 12).to_be_bytes());
    let fixture = Fixture::of(&header);
    fixture.shut_down_cleanly();
    let file = fs::File::options()
        .write(true)
        .open(fixture.path(&name(0, "log")));
    file.and_then(|file| file.set_len(size.into()))
        .expect("a sparse file");
    assert_eq!(fixture.faults(), [(0, FaultKind::Crc, Corrupt)]);
}

#[test]
fn faults_beyond_the_limit_are_counted() {
    let faults = Fixture::of(&v2(0, &[1]).repeat(Faults::LISTED_MAX + 6))
        .summary()
        .faults;
    assert_eq!(faults.listed().len(), Faults::LISTED_MAX);
    assert_eq!(faults.omitted_count(), 5);
}
