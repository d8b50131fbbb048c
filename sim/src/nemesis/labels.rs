//! The labels of the injected faults.

use std::time::Duration;

use highwater_timeline::{Recording, Style};

use crate::exec;
use crate::plan::{Action, Fault, Files, MessageFault, MessageKind, MessageRule, all_requests};

/// Adds a fault of the machine `broker` that begins now.
pub fn add_machine_fault(recording: &mut Recording, broker: u8, fault: &Fault) {
    let (style, lasts) = match fault {
        Fault::Pause { lasts } | Fault::Suspend { lasts } => (Style::Stopped, *lasts),
        Fault::Stall { lasts }
        | Fault::Slow { lasts, .. }
        | Fault::Full { lasts, .. }
        | Fault::FullPower { lasts, .. } => (Style::Degraded, *lasts),
        Fault::Reset => (Style::Network, Duration::ZERO),
        _ => (Style::Degraded, Duration::ZERO),
    };
    recording.add_fault(
        exec::now(),
        Some(broker),
        style,
        lasts,
        machine_label(fault),
    );
}

/// Adds a cluster fault that begins now. `target` is its description in the trace.
pub fn add_cluster_fault(recording: &mut Recording, action: &Action, target: &str) {
    let (style, lasts, label) = match action {
        // These are recorded where they take effect: on the machine, or on the links.
        Action::Machine { .. }
        | Action::CrashVoters { .. }
        | Action::Isolate { .. }
        | Action::Split { .. }
        | Action::Bridge { .. } => return,
        Action::SlowLinks { times, lasts, .. } => {
            (Style::Network, *lasts, format!("network {times}× slower"))
        }
        Action::Hang { lasts, .. } => (Style::Network, *lasts, "new connections hang".into()),
        Action::Messages(rule) => (Style::Network, Duration::ZERO, message_label(rule)),
        _ => (
            Style::Degraded,
            Duration::ZERO,
            action.kind().replace('-', " "),
        ),
    };
    let mut numbers = target.split(|c: char| !c.is_ascii_digit());
    let broker = numbers.find_map(|number| number.parse().ok());
    recording.add_fault(exec::now(), broker, style, lasts, label);
}

fn machine_label(fault: &Fault) -> String {
    let next = |count: &u32, operation: &str| match count {
        1 => format!("next {operation} fails"),
        _ => format!("next {count} {operation}s fail"),
    };
    match fault {
        Fault::Kill { .. } => "killed".into(),
        Fault::Stop { .. } => "clean shutdown".into(),
        Fault::PowerAt { .. } => "power loss at a chosen disk operation".into(),
        Fault::CrashInQos2 { step, .. } => format!("crash at QoS 2 step {}", step.name()),
        Fault::Pause { .. } => "paused".into(),
        Fault::Suspend { .. } => "suspended".into(),
        Fault::Stall { .. } => "disk stalls".into(),
        Fault::Slow { mean, .. } => format!("fsync takes {} ms", mean.as_millis()),
        Fault::Full { .. } => "disk full".into(),
        Fault::FullPower { .. } => "disk full, then power loss".into(),
        Fault::Reset => "connections reset".into(),
        Fault::ClockStep { by_ms } => format!("wall clock {by_ms:+} ms"),
        Fault::FailSyncs { count } => next(count, "fsync"),
        Fault::NoSpaceOnSync { count } => next(count, "fsync") + " (ENOSPC)",
        Fault::FailDirSyncs { count } => next(count, "directory fsync"),
        Fault::FailAppends { count } => next(count, "write"),
        Fault::FailReads { count } => next(count, "read"),
        Fault::CorruptKv => "index store corrupted".into(),
        Fault::UnreadableFiles { what, .. } => match what {
            Files::Index => "index files unreadable".into(),
            Files::Quorum => "Raft log unreadable".into(),
        },
        Fault::SmallVolume { bytes } => format!("volume of {bytes} bytes"),
        Fault::Unmount { .. } => "restarted without its volume".into(),
        Fault::Wipe { .. } => "disk replaced with an empty one".into(),
        Fault::OldDisk { .. } => "disk restored from an old copy".into(),
        Fault::LoseLogHead { .. } => "oldest segments deleted".into(),
        Fault::SwapDirs { .. } => "partition directories swapped".into(),
        _ => fault.kind().replace('-', " "),
    }
}

fn message_label(rule: &MessageRule) -> String {
    let api = |key: i16| {
        all_requests()
            .find(|(_, other)| *other == key)
            .map_or("client", |(name, _)| name)
    };
    let what = match rule.kind {
        MessageKind::Request(key) => format!("{} requests", api(key)),
        MessageKind::Response(key) => format!("{} responses", api(key)),
        MessageKind::Peer(name) => format!("{name} messages"),
    };
    match rule.fault {
        MessageFault::Delay(delay) => format!("{what} delayed by {} ms", delay.as_millis()),
        MessageFault::Drop => format!("{what} dropped"),
        MessageFault::Duplicate => format!("{what} duplicated"),
    }
}
