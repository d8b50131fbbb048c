//! Exhaustive model checking of replication, for one partition with three replicas (ADR 14).
//!
//! Each test takes a few records and a short sequence of faults, and explores every order of those
//! and of all appends, fsyncs, fetches, ISR changes and metadata updates. The decisions are the
//! engine's own: see `replica.rs` and `controller.rs`. `properties.rs` has what must hold.
//!
//! A failure prints a shortest sequence of actions, and `--nocapture` the number of states. Each
//! further record or fault multiplies that number by about five.

mod cluster;
mod controller;
mod properties;
mod replica;
mod search;

use highwater_metadata::state::ElectionConfig;
use highwater_types::BrokerId;

use crate::cluster::Fault::{AlterIsrTimeout, BadDisk, Elect, Fence, Lag, PowerLoss};
use crate::cluster::{Bounds, Cluster};
use crate::controller::BROKERS;
use crate::properties::Case;

/// The first leader.
const A: BrokerId = BROKERS[0];
const B: BrokerId = BROKERS[1];
const C: BrokerId = BROKERS[2];

/// `durability=fsync` and `min.insync.replicas=2`.
const FSYNC: ElectionConfig = ElectionConfig {
    min_isr: 2,
    allows_unclean_election: false,
    acks_before_fsync: false,
};

/// `durability=replicated` has far fewer states, so it serves wherever fsyncs do not matter.
const REPLICATED: ElectionConfig = ElectionConfig {
    acks_before_fsync: true,
    ..FSYNC
};

const ONE_RECORD: Bounds = Bounds {
    config: REPLICATED,
    append_count: 1,
    faults: &[],
    late_brokers: &[],
};

/// Checks all states within `bounds`, which must include the `required` cases.
#[expect(
    clippy::print_stdout,
    reason = "the size of a search guides its bounds"
)]
fn check(bounds: Bounds, required: &[Case]) {
    let explored = search::explore(Cluster::new(bounds));
    println!("{} states: {:?}", explored.state_count, explored.reached);
    for case in required {
        assert!(explored.reached.contains(case), "{case:?} is not reached");
    }
}

#[test]
fn logs_match_after_replicas_lead_in_turn() {
    let bounds = Bounds {
        append_count: 3,
        faults: &[
            &[Elect(B)],
            &[Elect(A), Elect(C)],
            &[Elect(A), Elect(B), Elect(C)],
        ],
        ..ONE_RECORD
    };
    check(
        bounds,
        &[
            Case::EachLacksAnEpoch,
            Case::SecondTruncation,
            Case::CleanElection,
        ],
    );
}

#[test]
fn logs_match_when_all_brokers_learn_of_elections_late() {
    let bounds = Bounds {
        append_count: 2,
        faults: &[&[Elect(B)], &[Elect(A)]],
        late_brokers: &BROKERS,
        ..ONE_RECORD
    };
    check(
        bounds,
        &[Case::EachLacksAnEpoch, Case::CommitByDeposedLeader],
    );
}

#[test]
fn logs_match_after_an_unclean_election() {
    let bounds = Bounds {
        config: ElectionConfig {
            min_isr: 1,
            allows_unclean_election: true,
            ..REPLICATED
        },
        append_count: 2,
        faults: &[&[Lag(A)], &[Fence(A)]],
        ..ONE_RECORD
    };
    let required = [
        Case::UncleanElection,
        Case::EachLacksAnEpoch,
        Case::TruncationBelowHighWatermark,
    ];
    check(bounds, &required);
}

#[test]
fn an_fsynced_commit_survives_a_fault_of_the_leader_or_a_follower() {
    let bounds = Bounds {
        config: FSYNC,
        faults: &[&[
            Elect(B),
            Lag(A),
            Fence(A),
            Fence(B),
            PowerLoss(A),
            PowerLoss(B),
            BadDisk(A),
            BadDisk(B),
        ]],
        late_brokers: &[A],
        ..ONE_RECORD
    };
    check(
        bounds,
        &[
            Case::CleanElection,
            Case::IsrExpansion,
            Case::CommitByDeposedLeader,
        ],
    );
}

#[test]
fn elr_members_have_all_committed_records() {
    let bounds = Bounds {
        faults: &[&[Fence(C)], &[Fence(B)], &[Fence(A), PowerLoss(A)]],
        ..ONE_RECORD
    };
    check(
        bounds,
        &[Case::ElrElection, Case::CommittedRecordLostInCrash],
    );
}

#[test]
fn a_replica_that_fails_while_it_joins_stays_out_of_the_isr() {
    let bounds = Bounds {
        faults: &[&[Lag(A)], &[PowerLoss(C), Fence(C)]],
        late_brokers: &[A],
        ..ONE_RECORD
    };
    check(
        bounds,
        &[
            Case::IneligibleReplica,
            Case::StaleAlterIsr,
            Case::IsrExpansion,
        ],
    );
}

#[test]
fn a_new_leader_adds_only_complete_replicas_to_the_isr() {
    let bounds = Bounds {
        faults: &[&[Fence(C)], &[Elect(B)], &[Lag(B)]],
        ..ONE_RECORD
    };
    check(bounds, &[Case::CleanElection, Case::IsrExpansion]);
}

#[test]
fn a_delayed_alter_isr_has_no_effect_after_its_retry_was_rejected() {
    let bounds = Bounds {
        faults: &[&[Fence(C)], &[AlterIsrTimeout(A)], &[Lag(A)]],
        ..ONE_RECORD
    };
    check(bounds, &[Case::IneligibleReplica, Case::StaleAlterIsr]);
}

#[test]
fn a_proposed_member_counts_while_alter_isr_is_retried() {
    let bounds = Bounds {
        faults: &[&[Lag(A)], &[AlterIsrTimeout(A)], &[Lag(A)]],
        late_brokers: &[A],
        ..ONE_RECORD
    };
    check(bounds, &[Case::StaleAlterIsr, Case::IsrExpansion]);
}

#[test]
fn comparing_logs_after_a_crash_tolerates_one_bad_disk() {
    let bounds = Bounds {
        config: FSYNC,
        faults: &[&[Fence(C)], &[PowerLoss(B)], &[BadDisk(A)]],
        ..ONE_RECORD
    };
    check(
        bounds,
        &[
            Case::ElectionAfterLogComparison,
            Case::CommittedRecordLostInCrash,
        ],
    );
}

#[test]
fn comparing_logs_tolerates_a_bad_disk_that_is_catching_up() {
    let bounds = Bounds {
        config: FSYNC,
        faults: &[&[Fence(C)], &[BadDisk(A)], &[PowerLoss(B)]],
        ..ONE_RECORD
    };
    check(bounds, &[Case::ElectionAfterLogComparison]);
}

#[test]
fn losing_all_unsynced_copies_counts_as_an_unclean_election() {
    let bounds = Bounds {
        config: ElectionConfig {
            min_isr: 1,
            ..REPLICATED
        },
        faults: &[&[PowerLoss(A)], &[PowerLoss(B)], &[PowerLoss(C)]],
        ..ONE_RECORD
    };
    check(
        bounds,
        &[Case::UncleanElection, Case::CommittedRecordLostInCrash],
    );
}
