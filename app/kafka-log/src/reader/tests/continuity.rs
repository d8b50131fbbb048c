//! Losses that only the other files show, and healthy logs that look similar.

use super::*;
use crate::FaultClass::{Corrupt, Index, Note};
use crate::FaultKind::{Epochs, Gap, Order};

const RECOVERY_POINT: &str = "../recovery-point-offset-checkpoint";
const HIGH_WATERMARK: &str = "../replication-offset-checkpoint";
const CLEANER: &str = "../cleaner-offset-checkpoint";

/// [`indexed`], after a clean shutdown of a broker that has never compacted it.
fn stopped() -> Fixture {
    let fixture = indexed();
    fixture.shut_down_cleanly();
    fixture.write(CLEANER, b"");
    fixture.write("leader-epoch-checkpoint", b"0\n1\n0 0\n");
    for checkpoint in [RECOVERY_POINT, HIGH_WATERMARK] {
        fixture.write(checkpoint, b"0\n1\nt 0 60\n");
    }
    assert_eq!(fixture.faults(), []);
    fixture
}

fn remove(fixture: &Fixture, name: &str) {
    fs::remove_file(fixture.path(name)).expect("it exists");
}

fn remove_segment(fixture: &Fixture, base: u64) {
    for extension in ["log", "index", "timeindex"] {
        remove(fixture, &name(base, extension));
    }
}

fn change(fixture: &Fixture, base: u64, change: &dyn Fn(&mut Vec<u8>)) {
    let mut log = fs::read(fixture.path(&name(base, "log"))).expect("it exists");
    change(&mut log);
    fixture.write(&name(base, "log"), &log);
}

/// The position of each batch in a segment of [`indexed`].
fn positions(base: u64) -> Vec<usize> {
    let mut end = 0;
    let position = |first: u64| {
        let len = v2(first as i64, &[first, first + 1].map(timestamp_at)).len();
        end += len;
        end - len
    };
    (base..base + 20).step_by(2).map(position).collect()
}

fn classes(fixture: &Fixture, kind: FaultKind) -> Vec<FaultClass> {
    let faults = fixture.faults().into_iter();
    faults.filter(|it| it.1 == kind).map(|it| it.2).collect()
}

#[test]
fn a_segment_that_is_cut_zeroed_or_missing_is_corruption() {
    for base in [0, 20, 40] {
        for at in positions(base) {
            let fixture = stopped();
            change(&fixture, base, &|log| log[at..].fill(0));
            assert!(fixture.summary().faults.is_corrupt(), "{base} at {at}");
            change(&fixture, base, &|log| log.truncate(at));
            assert_eq!(classes(&fixture, Gap), [Corrupt], "{base} at {at}");
            // The indexes show it even in a compacted log.
            fixture.write(CLEANER, b"0\n1\nt 0 60\n");
            assert_eq!(classes(&fixture, Gap), [Corrupt], "{base} at {at}");
        }
        let fixture = stopped();
        remove(&fixture, &name(base, "log"));
        assert_eq!(classes(&fixture, Gap), [Corrupt], "{base}");

        // Without a trace of it, the first segment may have been deleted by retention.
        let fixture = stopped();
        remove_segment(&fixture, base);
        let class = if base == 0 { Note } else { Corrupt };
        assert_eq!(classes(&fixture, Gap), [class], "{base}");
    }
}

#[test]
fn either_checkpoint_of_a_clean_shutdown_shows_a_lost_end() {
    for checkpoint in [RECOVERY_POINT, HIGH_WATERMARK] {
        let fixture = stopped();
        remove(&fixture, checkpoint);
        for base in [40, 20, 0] {
            remove_segment(&fixture, base);
            assert_eq!(classes(&fixture, Gap), [Corrupt], "{checkpoint}, {base}");
            assert_eq!(fixture.summary().expected_end, Offset(60));
        }
        // A follower may have truncated its log just before a crash.
        remove(&fixture, "../.kafka_cleanshutdown");
        assert_eq!(classes(&fixture, Gap), [Note], "{checkpoint}");
    }
}

#[test]
fn a_gap_that_compaction_or_deletion_may_explain_is_no_corruption() {
    let sparse = [v2(0, &[1]), v2(19, &[1])].concat();
    let cases: [(&dyn Fn(&Fixture), &[FaultClass]); 5] = [
        (&|it| it.write(CLEANER, b"0\n1\nt 0 40\n"), &[]),
        (
            &|it| it.write("../log-start-offset-checkpoint", b"0\n1\nt 0 40\n"),
            &[],
        ),
        // The checkpoint lags, is missing, or is that of a follower of a compacted log.
        (&|it| it.write(CLEANER, b"0\n1\nt 0 20\n"), &[Note]),
        (&|it| remove(it, CLEANER), &[Note]),
        (&|it| it.segment(0, &sparse), &[Note, Note]),
    ];
    for (nth, (change, expected)) in cases.into_iter().enumerate() {
        let fixture = stopped();
        remove_segment(&fixture, 20);
        change(&fixture);
        assert_eq!(classes(&fixture, Gap), expected, "case {nth}");
    }
}

#[test]
fn a_flipped_bit_in_a_base_offset_costs_only_its_batch() {
    for (base, is_clean) in [(0, true), (40, true), (0, false), (40, false)] {
        let fixture = stopped();
        if !is_clean {
            remove(&fixture, "../.kafka_cleanshutdown");
        }
        for (first, at) in (base..).step_by(2).zip(positions(base)) {
            // After a clean shutdown, the index is not needed.
            if is_clean {
                fixture.write(&name(base, "index"), b"");
            }
            // Older brokers index the first offset of a batch, so the index confirms that value.
            let lowest = usize::from(!is_clean);
            for bit in (lowest..63)
                .filter(|bit| first & (1u64 << bit) == 0)
                .step_by(3)
            {
                let flip = |log: &mut Vec<u8>| log[at + 7 - bit / 8] ^= 1 << (bit % 8);
                change(&fixture, base, &flip);
                let case = format!("offset {first}, bit {bit}, clean: {is_clean}");
                assert_eq!(classes(&fixture, Order), [Corrupt], "{case}");
                let others = (0..60).filter(|offset| offset / 2 != first / 2);
                assert_eq!(fixture.offsets(), Vec::from_iter(others), "{case}");
                assert_eq!(fixture.summary().expected_end, Offset(60), "{case}");
                change(&fixture, base, &flip);
            }
        }
    }
}

#[test]
fn a_leader_epoch_that_contradicts_the_checkpoint_is_reported() {
    let fixture = stopped();
    let at = positions(40)[9];
    change(&fixture, 40, &|log| {
        log[at + 12..][..4].copy_from_slice(&[0, 0, 1, 0])
    });
    assert_eq!(fixture.faults(), [(at as u64, Epochs, Index)]);
    let end = fixture.open().end().expect("it is readable");
    let epochs = [end.epoch, end.disputed_epoch].map(|it| it.map(|it| it.0));
    assert_eq!(epochs, [Some(256), Some(0)]);
}
