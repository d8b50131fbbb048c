//! Scripted histories of one committed offset. Each request takes one second.

use super::CommitOutcome::{Acknowledged, Failed, Rejected, Unanswered};
use super::*;

fn at(second: u64) -> Duration {
    Duration::from_secs(second)
}

/// Commit `n`, from 1, has the offset `10 * n` and is sent in that second.
fn model_of(outcomes: &[CommitOutcome]) -> CommittedOffset {
    let mut model = CommittedOffset::default();
    for (second, outcome) in (10..).step_by(10).zip(outcomes) {
        let id = model.begin_commit(second as i64, CommitKind::Direct, at(second));
        assert_eq!(model.end_commit(id, *outcome, at(second + 1)), Ok(()));
    }
    model
}

fn fetch(model: &mut CommittedOffset, id: usize, offset: i64, second: u64) -> Option<Allowed> {
    model
        .fetch(CommitId(id), offset, at(second)..at(second + 1))
        .ok()
}

#[test]
fn only_the_latest_acknowledged_commit_is_returned() {
    let model = &mut model_of(&[Acknowledged, Failed, Acknowledged, Rejected]);
    for (id, offset) in [(0, -1), (1, 10), (2, 20), (3, 31), (4, 40), (5, 50)] {
        assert_eq!(fetch(model, id, offset, 100), None, "commit {id}");
    }
    assert_eq!(fetch(model, 3, 30, 100), Some(Allowed::InOrder));
}

#[test]
fn a_late_commit_takes_effect_once_and_excuses_no_other() {
    let model = &mut model_of(&[Unanswered, Acknowledged, Acknowledged]);
    assert_eq!(fetch(model, 2, 20, 100), None);
    assert_eq!(fetch(model, 1, 10, 110), Some(Allowed::Late));
    assert_eq!(fetch(model, 1, 10, 120), Some(Allowed::InOrder));
    assert_eq!(fetch(model, 3, 30, 130), None);
}

#[test]
fn a_restore_clamps_offsets_and_loses_only_commits_after_the_backup() {
    let model = &mut model_of(&[Acknowledged; 3]);
    model.recover(at(25), 15, at(50));
    assert_eq!(fetch(model, 1, 10, 100), None);
    assert_eq!(fetch(model, 2, 20, 100), None);
    assert_eq!(fetch(model, 2, 15, 100), Some(Allowed::InOrder));
    assert_eq!(fetch(model, 3, 15, 110), None);
}

#[test]
fn an_owner_may_be_rejected_only_after_its_lease() {
    let owner = Sender::OwnerUntil(at(5));
    assert!(owner.violated_by_rejection(at(4)).is_some());
    assert_eq!(owner.violated_by_rejection(at(5)), None);
}
