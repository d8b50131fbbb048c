//! Samples of the requests of backups and tiered storage. `engine/remote` has those of their objects.

use highwater_protocol_peer::{CommitTier, CopyPartition, CopyStep, Cut, ReadProbe};

use super::*;

pub(super) fn all() -> Vec<Vec<Sample>> {
    let (partition, leader_epoch) = (PARTITION, LeaderEpoch(1));
    let tier = Tier {
        sequence: 2,
        extended_in: LeaderEpoch(3),
        log: RemoteLog::default(),
    };
    let commit = CommitTier {
        partition,
        leader_epoch,
        tier,
    };
    let copy = CopyPartition {
        backup: 2,
        partition,
        leader_epoch,
        copy: LogCopy::default(),
        cut: Some(Cut::Pending(Offset(3))),
    };
    let step = CopyStep {
        copy: LogCopy::default(),
        cut: Cut::At(Offset(4)),
        uploaded_len: 5,
        is_done: true,
    };
    let probe = ReadProbe {
        url: Some("u".to_owned()),
        nonce: 1,
    };
    let (cursor, damaged) = ((2, Offset(3)), vec![("o".to_owned(), "e".to_owned())]);
    let verified = VerifyStep {
        next: Some(cursor),
        remaining_len: 4,
        damaged,
    };
    vec![
        exchange(commit, [true]),
        exchange(copy, [step]),
        exchange(probe, [true]),
        exchange(CreateBackup { is_full: true }, [Some(1)]),
        exchange(DescribeBackup {}, [status()]),
        exchange(ListBackups {}, [vec![(1, Err("e".to_owned()))]]),
        exchange(DeleteBackup { id: 1 }, [true]),
        exchange(VerifyBackup { id: 1, cursor }, [verified]),
    ]
}

fn status() -> BackupStatus {
    BackupStatus {
        url: Some("u".to_owned()),
        state: BackupState {
            last_id: 1,
            running: Some(RunningBackup {
                id: 2,
                started_ms: 3,
                is_scheduled: true,
                is_full: false,
                summary: None,
            }),
            last: None,
            failure: Some(BackupFailure {
                id: 4,
                at_ms: 5,
                error: Some("e".to_owned()),
            }),
        },
        progress: BackupProgress {
            partitions_done: 6,
            partitions_total: 7,
            uploaded_len: 8,
            blocked_by: Some("b".to_owned()),
        },
    }
}

pub(super) fn common_cut() -> Vec<Vec<Sample>> {
    use highwater_protocol_peer::{CommitHold, HoldCommits, ReleaseCommits};
    let leader_epoch = LeaderEpoch(4);
    let hold = CommitHold {
        partition: 3,
        leader_epoch,
        id: 5,
    };
    let copy = CopyPartition {
        backup: 2,
        partition: PARTITION,
        leader_epoch,
        copy: LogCopy::default(),
        cut: Some(Cut::Now),
    };
    let step = CopyStep {
        copy: LogCopy::default(),
        cut: Cut::Exactly(Offset(4)),
        uploaded_len: 0,
        is_done: false,
    };
    vec![
        exchange(HoldCommits(hold), [true]),
        exchange(ReleaseCommits(hold), [true]),
        exchange(copy, [step]),
    ]
}
