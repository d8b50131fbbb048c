//! Writes the faults of a plan as `[[at]]` tables.

use std::time::Duration;

use highwater_sim_runtime::Tear;

use crate::corruption::{Corruption, FileCorruption, Files};
use crate::plan::{
    Action, Direction, DiskChange, Fault, MarkFault, MessageFault, MessageKind, MessageRule, Peers,
    SequentialFault, Step, Target,
};
use crate::scenario::document::Table;

/// Writes a fault of a single-node run.
pub(super) fn sequential(step: &SequentialFault) -> Table {
    let table = Table::new("[[at]]").time("after", step.after);
    fault(table, None, &step.fault)
}

/// Writes a fault of a cluster.
pub(super) fn step(step: &Step) -> Table {
    let table = Table::new("[[at]]").time("t", step.at);
    let on = |name: &str, target: &Target| table.clone().text("do", name).text("node", target);
    match &step.action {
        Action::Machine { target, fault: one } => fault(table, Some(*target), one),
        Action::Isolate {
            target,
            from,
            direction,
            lasts,
        } => links(on("isolate", target), *from, *direction).time("for", *lasts),
        Action::Split { group, lasts } => {
            let group: Vec<String> = group.iter().map(Target::to_string).collect();
            let table = table.text("do", "split");
            table
                .plain("group", toml::Value::from(group))
                .time("for", *lasts)
        }
        Action::Bridge { target, lasts } => on("bridge", target).time("for", *lasts),
        Action::SlowLinks {
            target,
            from,
            direction,
            times,
            lasts,
        } => {
            let table = links(on("slow-links", target), *from, *direction);
            table.plain("times", times).time("for", *lasts)
        }
        Action::Hang { target, lasts } => on("hang", target).time("for", *lasts),
        Action::Messages(rule) => message(table.text("do", "message"), rule),
        Action::CrashVoters {
            skip,
            count,
            lasts,
            down,
            tear,
        } => {
            let table = table.text("do", "crash-voters").plain("skip", skip);
            let table = table.plain("count", count).time("for", *lasts);
            optionally_torn(table.time("down", *down), tear)
        }
        Action::Roll { down } => table.text("do", "rolling-restart").time("down", *down),
        Action::Outage {
            down,
            stagger,
            tear,
        } => {
            let table = table.text("do", "outage").time("down", *down);
            torn(table.time("stagger", *stagger), tear)
        }
        Action::ColdStart {
            target,
            disk,
            ahead,
        } => disk_change(on("cold-start", target), "age", disk).time("ahead", *ahead),
        Action::Blackout {
            target,
            disk,
            ahead,
        } => disk_change(on("blackout", target), "snapshot", disk).time("ahead", *ahead),
        Action::AtMark(one) => at_mark(table, None, one),
    }
}

fn disk_change(table: Table, age_key: &'static str, disk: &DiskChange) -> Table {
    match disk {
        DiskChange::Intact | DiskChange::Tails => table,
        DiskChange::File(what) => file_corruption(table, what),
        DiskChange::OldCopy(age) => table.time(age_key, *age),
    }
}

fn file_corruption(table: Table, what: &FileCorruption) -> Table {
    table
        .text("file", &what.file)
        .plain("newest", what.newest)
        .plain("pick", what.pick)
        .plain("from_end", what.from_end)
        .plain("unreadable", what.unreadable)
}

fn at_mark(table: Table, target: Option<Target>, one: &MarkFault) -> Table {
    fault(table, target, &one.fault)
        .text("mark", one.mark.as_deref().unwrap_or("*"))
        .plain("skip", one.skip)
}

fn fault(table: Table, target: Option<Target>, fault: &Fault) -> Table {
    let named = |name: &str| {
        table
            .clone()
            .text("do", name)
            .optional("node", target, Table::text)
    };
    match fault {
        Fault::Kill { down } => named("kill").time("down", *down),
        Fault::Stop { down } => named("stop").time("down", *down),
        Fault::Wipe { down } => named("wipe").time("down", *down),
        Fault::LoseLogHead { down } => named("lose-log-head").time("down", *down),
        Fault::SwapDirs { down } => named("swap-directories").time("down", *down),
        Fault::OldDisk { age, down } => named("stale-disk").time("age", *age).time("down", *down),
        Fault::Power { down, tear } => torn(named("power-loss").time("down", *down), tear),
        Fault::PowerAt {
            trap,
            limit,
            down,
            tear,
        } => {
            let table = named("power-loss-at")
                .text("step", &trap.op)
                .text("file", &trap.file);
            torn(table.time("for", *limit).time("down", *down), tear)
        }
        Fault::CrashInQos2 {
            step,
            limit,
            down,
            tear,
        } => {
            let table = named("crash-in-qos2").text("step", step.name());
            optionally_torn(table.time("for", *limit).time("down", *down), tear)
        }
        Fault::FailSyncs { count } => named("fail-syncs").plain("count", count),
        Fault::NoSpaceOnSync { count } => named("fail-syncs-disk-full").plain("count", count),
        Fault::FailDirSyncs { count } => named("fail-dir-syncs").plain("count", count),
        Fault::FailAppends { count } => named("fail-appends").plain("count", count),
        Fault::FailReads { count } => named("fail-reads").plain("count", count),
        Fault::Stall { lasts } => named("stall").time("for", *lasts),
        Fault::Slow { mean, lasts } => named("slow-disk").time("mean", *mean).time("for", *lasts),
        Fault::Full { free, lasts } => named("disk-full").plain("free", free).time("for", *lasts),
        Fault::FullPower { free, lasts, tear } => {
            let table = named("disk-full-power-loss").plain("free", free);
            torn(table.time("for", *lasts), tear)
        }
        Fault::AtMark(one) => at_mark(table, target, one),
        Fault::CorruptFile { what, down, tear } => {
            let table = file_corruption(named("corrupt-file"), what);
            optionally_torn(table.time("down", *down), tear)
        }
        Fault::Reset => named("reset"),
        Fault::CorruptKv => named("corrupt-index"),
        Fault::CorruptSegment { how, down } => {
            let table = match how {
                Corruption::Bit => named("bit-rot"),
                Corruption::Misplaced => named("misdirect-write"),
                Corruption::OtherPartition => {
                    named("misdirect-write").plain("other_partition", true)
                }
                Corruption::Unreadable => named("unreadable-segment"),
                Corruption::Stale => named("stale-read"),
            };
            table.time("down", *down)
        }
        Fault::UnreadableFiles { what, down } => {
            let name = match what {
                Files::Index => "unreadable-index",
                Files::Quorum => "unreadable-quorum",
            };
            named(name).time("down", *down)
        }
        Fault::Pause { lasts } => named("pause").time("for", *lasts),
        Fault::Suspend { lasts } => named("suspend").time("for", *lasts),
        Fault::ClockStep { by_ms } => {
            let key = if *by_ms < 0 { "back" } else { "ahead" };
            named("clock").time(key, Duration::from_millis(by_ms.unsigned_abs()))
        }
    }
}

fn optionally_torn(table: Table, tear: &Option<Tear>) -> Table {
    match tear {
        Some(tear) => torn(table.plain("power_loss", true), tear),
        None => table,
    }
}

fn torn(table: Table, tear: &Tear) -> Table {
    table
        .plain("keep", tear.keep_percent)
        .plain("tear", tear.unit)
}

fn links(table: Table, from: Peers, direction: Direction) -> Table {
    let table = match from {
        Peers::Others => table.text("from", "others"),
        Peers::Clients => table.text("from", "clients"),
        Peers::All => table.text("from", "all"),
        Peers::One(target) => table.text("from", target),
    };
    let direction = match direction {
        Direction::Both => "both",
        Direction::Out => "out",
        Direction::In => "in",
    };
    table.text("direction", direction)
}

fn message(table: Table, rule: &MessageRule) -> Table {
    let name = rule.kind.name();
    let table = match rule.kind {
        MessageKind::Peer(_) => table.text("match.kind", name),
        MessageKind::Request(_) => table.text("match.api", name),
        MessageKind::Response(_) => table.text("match.api", name).plain("match.response", true),
    };
    let table = table
        .optional("match.from", rule.from, Table::text)
        .plain("match.after", rule.after)
        .plain("match.count", rule.count);
    match rule.fault {
        MessageFault::Delay(by) => table.time("delay", by),
        MessageFault::Drop => table.plain("lost", true),
        MessageFault::Duplicate => table.plain("duplicate", true),
    }
}
