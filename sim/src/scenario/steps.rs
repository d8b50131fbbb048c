//! Parses the `[[at]]` tables of a scenario file: the time, kind and target of each fault.

use std::time::Duration;

use highwater_sim_runtime::{CrashPoint, Tear};

use super::fields::{Fields, unknown};
use super::selectors::{at_mark, disk_change, file_corruption};
use super::{TEAR, parse_partition};
use crate::corruption::{Corruption, Files};
use crate::plan::{
    Action, Direction, DiskChange, Fault, KINDS, MessageFault, MessageKind, MessageRule, Peers,
    Qos2Step, SequentialFault, Step, Target, all_requests, kind,
};

/// The valid values of `do`.
const ACTIONS: [&str; 42] = [
    "kill",
    "power-loss",
    "power-loss-at",
    "crash-in-qos2",
    "stop",
    "wipe",
    "stale-disk",
    "lose-log-head",
    "swap-directories",
    "pause",
    "suspend",
    "clock",
    "fail-syncs",
    "fail-reads",
    "fail-syncs-disk-full",
    "fail-dir-syncs",
    "fail-appends",
    "stall",
    "slow-disk",
    "disk-full",
    "corrupt-index",
    "corrupt-file",
    "bit-rot",
    "misdirect-write",
    "unreadable-segment",
    "unreadable-index",
    "unreadable-quorum",
    "stale-read",
    "reset",
    "isolate",
    "block-link",
    "split",
    "bridge",
    "slow-links",
    "hang",
    "message",
    "crash-voters",
    "rolling-restart",
    "disk-full-power-loss",
    "outage",
    "cold-start",
    "blackout",
];

/// The disk operations after which a power loss can be triggered.
const DISK_STEPS: [&str; 8] = [
    "append", "create", "remove", "rename", "rewrite", "sync", "sync_dir", "truncate",
];

/// Parses one `[[at]]` table.
pub(super) fn step(fields: &Fields<'_>) -> Result<Step, String> {
    let at = fields.time("t")?.ok_or("a step needs the key \"t\"")?;
    let deed = fields.text("do")?.ok_or("a step needs the key \"do\"")?;
    let act = parse_action(fields, &deed)?;
    fields.done()?;
    Ok(Step { at, action: act })
}

/// Parses one `[[at]]` table of a single-node scenario.
pub(super) fn sequential(fields: &Fields<'_>) -> Result<SequentialFault, String> {
    let after = fields.time("after")?;
    let after = after.ok_or("with brokers = 1, a step needs the key \"after\"")?;
    let name = fields.text("do")?.ok_or("a step needs the key \"do\"")?;
    let fault = at_mark(fields, fault(fields, &name)?)?;
    if fault.affects_durable_data() {
        return Err(format!("do = {name:?} needs more than one broker"));
    }
    fields.done()?;
    Ok(SequentialFault { after, fault })
}

fn parse_action(fields: &Fields<'_>, deed: &str) -> Result<Action, String> {
    let lasts = |default: u64| {
        let time = fields.time("for")?;
        Ok::<Duration, String>(time.unwrap_or(Duration::from_millis(default)))
    };
    Ok(match deed {
        "block-link" => Action::Isolate {
            target: target_field(fields, "a")?,
            from: parse_peers(
                &fields
                    .text("b")?
                    .ok_or("this fault needs both ends of the link, a and b")?,
            )?,
            direction: match fields.flag("oneway")? {
                Some(true) => Direction::Out,
                _ => Direction::Both,
            },
            lasts: lasts(2_000)?,
        },
        "isolate" => Action::Isolate {
            target: target_field(fields, "node")?,
            from: parse_peers(&fields.text("from")?.unwrap_or_else(|| "others".to_owned()))?,
            direction: parse_direction(fields)?,
            lasts: lasts(2_000)?,
        },
        "split" => Action::Split {
            group: fields
                .texts("group")?
                .iter()
                .map(|text| parse_target(text))
                .collect::<Result<_, _>>()?,
            lasts: lasts(2_000)?,
        },
        "bridge" => Action::Bridge {
            target: target_field(fields, "node")?,
            lasts: lasts(2_000)?,
        },
        "slow-links" => Action::SlowLinks {
            target: target_field(fields, "node")?,
            from: parse_peers(&fields.text("from")?.unwrap_or_else(|| "others".to_owned()))?,
            direction: parse_direction(fields)?,
            times: fields.number("times")?.unwrap_or(50),
            lasts: lasts(2_000)?,
        },
        "hang" => Action::Hang {
            target: target_field(fields, "node")?,
            lasts: lasts(2_000)?,
        },
        "message" => Action::Messages(message(fields)?),
        "crash-voters" => Action::CrashVoters {
            skip: fields.number("skip")?.unwrap_or(0) as u32,
            count: fields.number("count")?.unwrap_or(1) as u32,
            lasts: lasts(2_000)?,
            down: fields.time("down")?.unwrap_or(Duration::from_millis(20)),
            tear: optional_tear(fields)?,
        },
        "rolling-restart" => Action::Roll {
            down: fields.time("down")?.unwrap_or(Duration::from_millis(100)),
        },
        "outage" => Action::Outage {
            down: fields.time("down")?.unwrap_or(Duration::from_millis(300)),
            stagger: fields.time("stagger")?.unwrap_or_default(),
            tear: parse_tear(fields)?,
        },
        "cold-start" => Action::ColdStart {
            target: target_field(fields, "node")?,
            disk: disk_change(fields, "age", DiskChange::Intact)?,
            ahead: fields.time("ahead")?.unwrap_or(Duration::from_secs(1)),
        },
        "blackout" => Action::Blackout {
            target: target_field(fields, "node")?,
            disk: disk_change(fields, "snapshot", DiskChange::Tails)?,
            ahead: fields.time("ahead")?.unwrap_or(Duration::from_secs(1)),
        },
        machine => match at_mark(fields, fault(fields, machine)?)? {
            Fault::AtMark(fault) if fields.text("node")?.is_none() => Action::AtMark(fault),
            fault => Action::Machine {
                fault,
                target: target_field(fields, "node")?,
            },
        },
    })
}

fn fault(fields: &Fields<'_>, deed: &str) -> Result<Fault, String> {
    let time = |key, default: u64| {
        let time = fields.time(key)?;
        Ok::<Duration, String>(time.unwrap_or(Duration::from_millis(default)))
    };
    let count = |default| Ok::<u32, String>(fields.number("count")?.unwrap_or(default) as u32);
    Ok(match deed {
        "kill" => Fault::Kill {
            down: time("down", 300)?,
        },
        "power-loss" => Fault::Power {
            down: time("down", 300)?,
            tear: parse_tear(fields)?,
        },
        "power-loss-at" => Fault::PowerAt {
            trap: CrashPoint {
                op: disk_step(&fields.text("step")?.ok_or("power-loss-at needs a step")?)?,
                file: fields.text("file")?.unwrap_or_default(),
            },
            limit: time("for", 2_000)?,
            down: time("down", 300)?,
            tear: parse_tear(fields)?,
        },
        "crash-in-qos2" => Fault::CrashInQos2 {
            step: qos2_step(&fields.text("step")?.ok_or("crash-in-qos2 needs a step")?)?,
            limit: time("for", 2_000)?,
            down: time("down", 300)?,
            tear: optional_tear(fields)?,
        },
        "stop" => Fault::Stop {
            down: time("down", 300)?,
        },
        "wipe" => Fault::Wipe {
            down: time("down", 300)?,
        },
        "lose-log-head" => Fault::LoseLogHead {
            down: time("down", 300)?,
        },
        "swap-directories" => Fault::SwapDirs {
            down: time("down", 300)?,
        },
        "stale-disk" => Fault::OldDisk {
            age: time("age", 2_000)?,
            down: time("down", 300)?,
        },
        "pause" => Fault::Pause {
            lasts: time("for", 2_000)?,
        },
        "suspend" => Fault::Suspend {
            lasts: time("for", 2_000)?,
        },
        "clock" => {
            let (ahead, back) = (fields.time("ahead")?, fields.time("back")?);
            let ms = |time: Option<Duration>| time.unwrap_or_default().as_millis() as i64;
            Fault::ClockStep {
                by_ms: ms(ahead) - ms(back),
            }
        }
        "fail-syncs" => Fault::FailSyncs { count: count(1)? },
        "fail-reads" => Fault::FailReads { count: count(1)? },
        "fail-syncs-disk-full" => Fault::NoSpaceOnSync { count: count(1)? },
        "fail-dir-syncs" => Fault::FailDirSyncs { count: count(1)? },
        "fail-appends" => Fault::FailAppends { count: count(1)? },
        "stall" => Fault::Stall {
            lasts: time("for", 2_000)?,
        },
        "slow-disk" => Fault::Slow {
            mean: time("mean", 200)?,
            lasts: time("for", 2_000)?,
        },
        "disk-full" => Fault::Full {
            free: fields.number("free")?.unwrap_or(1_000),
            lasts: time("for", 2_000)?,
        },
        "disk-full-power-loss" => Fault::FullPower {
            free: fields.number("free")?.unwrap_or(100),
            lasts: time("for", 2_000)?,
            tear: parse_tear(fields)?,
        },
        "corrupt-file" => Fault::CorruptFile {
            what: file_corruption(fields)?.ok_or("corrupt-file needs a file")?,
            down: time("down", 300)?,
            tear: optional_tear(fields)?,
        },
        "corrupt-index" => Fault::CorruptKv,
        "bit-rot" | "misdirect-write" | "unreadable-segment" | "stale-read" => {
            Fault::CorruptSegment {
                how: match deed {
                    "bit-rot" => Corruption::Bit,
                    "misdirect-write" => match fields.flag("other_partition")? {
                        Some(true) => Corruption::OtherPartition,
                        _ => Corruption::Misplaced,
                    },
                    "stale-read" => Corruption::Stale,
                    _ => Corruption::Unreadable,
                },
                down: time("down", 300)?,
            }
        }
        "unreadable-index" | "unreadable-quorum" => Fault::UnreadableFiles {
            what: match deed {
                "unreadable-index" => Files::Index,
                _ => Files::Quorum,
            },
            down: time("down", 300)?,
        },
        "reset" => Fault::Reset,
        other if ACTIONS.contains(&other) => {
            return Err(format!("do = {other:?} needs more than one broker"));
        }
        other => return Err(unknown("do", other, &ACTIONS)),
    })
}

fn parse_tear(fields: &Fields<'_>) -> Result<Tear, String> {
    let keep = fields.number("keep")?;
    Ok(Tear {
        unit: fields.number("tear")?.unwrap_or(TEAR.unit).max(1),
        keep_percent: keep.map_or(TEAR.keep_percent, |keep| keep.min(100) as u32),
    })
}

fn message(fields: &Fields<'_>) -> Result<MessageRule, String> {
    let meant = fields
        .table("match")?
        .ok_or("a message fault needs a match table")?;
    let transport = parse_message_kind(&meant)?;
    let from = meant.text("from")?;
    let from = from.map(|text| parse_target(&text)).transpose()?;
    let after = meant.number("after")?.unwrap_or(0) as u32;
    let count = meant.number("count")?.unwrap_or(1) as u32;
    meant.done()?;
    let late = fields.time("delay")?;
    let (lost, twice) = (fields.flag("lost")?, fields.flag("duplicate")?);
    let outcome = match (late, lost, twice) {
        (Some(late), None, None) => MessageFault::Delay(late),
        (None, Some(true), None) => MessageFault::Drop,
        (None, None, Some(true)) => MessageFault::Duplicate,
        _ => return Err("a message fault needs exactly one of delay, lost, duplicate".to_owned()),
    };
    if outcome == MessageFault::Duplicate && matches!(transport, MessageKind::Response(_)) {
        return Err("a response to a client cannot be duplicated".to_owned());
    }
    Ok(MessageRule {
        kind: transport,
        from,
        after,
        count,
        fault: outcome,
    })
}

/// Parses the message kind of a `match` table: `kind` for a peer message, or `api` for a client
/// request or its response.
fn parse_message_kind(meant: &Fields<'_>) -> Result<MessageKind, String> {
    let (name, api) = (meant.text("kind")?, meant.text("api")?);
    let is_answer = meant.flag("response")?.unwrap_or(false);
    match (name, api) {
        (Some(name), None) if !is_answer => {
            let names = KINDS.map(|(name, _)| name);
            let kind = kind(&name).ok_or_else(|| unknown("kind", &name, &names))?;
            Ok(MessageKind::Peer(kind))
        }
        (None, Some(api)) => {
            let found = all_requests().find(|(name, _)| *name == api);
            let names: Vec<&str> = all_requests().map(|(name, _)| name).collect();
            let (_, key) = found.ok_or_else(|| unknown("api", &api, &names))?;
            Ok(match is_answer {
                true => MessageKind::Response(key),
                false => MessageKind::Request(key),
            })
        }
        _ => Err("a match needs either kind, or api and optionally response = true".to_owned()),
    }
}

fn disk_step(name: &str) -> Result<String, String> {
    match DISK_STEPS.contains(&name) {
        true => Ok(name.to_owned()),
        false => Err(unknown("step", name, &DISK_STEPS)),
    }
}

fn parse_direction(fields: &Fields<'_>) -> Result<Direction, String> {
    match fields.text("direction")?.as_deref() {
        None | Some("both") => Ok(Direction::Both),
        Some("out") => Ok(Direction::Out),
        Some("in") => Ok(Direction::In),
        Some(other) => Err(unknown("direction", other, &["both", "out", "in"])),
    }
}

fn target_field(fields: &Fields<'_>, key: &'static str) -> Result<Target, String> {
    let text = fields.text(key)?;
    parse_target(&text.ok_or_else(|| format!("the key {key:?} must name the target broker"))?)
}

/// Parses a target: a broker number, or a role that is resolved at injection time.
pub(super) fn parse_target(text: &str) -> Result<Target, String> {
    match text {
        "controller" => return Ok(Target::Controller),
        "transaction-coordinator" => return Ok(Target::TransactionCoordinator),
        "session-coordinator" => return Ok(Target::SessionCoordinator),
        "group-coordinator" => return Ok(Target::GroupCoordinator),
        "consumer-group-coordinator" => return Ok(Target::ConsumerGroupCoordinator),
        _ => {}
    }
    if let Ok(number) = text.parse() {
        return Ok(Target::Node(number));
    }
    let not_a_broker = || {
        format!(
            "{text:?} is not a broker: expected a number, controller, transaction-coordinator, \
             group-coordinator, leader(t0-0), old-leader(t0-0) or follower(t0-0)"
        )
    };
    let role = text.strip_suffix(')').and_then(|text| text.split_once('('));
    let Some((role, partition)) = role else {
        return Err(not_a_broker());
    };
    let place = parse_partition(partition)?;
    match role {
        "leader" => Ok(Target::Leader(place)),
        "old-leader" => Ok(Target::OldLeader(place)),
        "follower" => Ok(Target::Follower(place)),
        _ => Err(not_a_broker()),
    }
}

fn parse_peers(text: &str) -> Result<Peers, String> {
    match text {
        "others" => Ok(Peers::Others),
        "clients" => Ok(Peers::Clients),
        "all" => Ok(Peers::All),
        text => parse_target(text).map(Peers::One),
    }
}

/// The tear of a crash that has `power_loss = true`.
fn optional_tear(fields: &Fields<'_>) -> Result<Option<Tear>, String> {
    match fields.flag("power_loss")? {
        Some(true) => parse_tear(fields).map(Some),
        _ => Ok(None),
    }
}

fn qos2_step(name: &str) -> Result<Qos2Step, String> {
    let step = Qos2Step::ALL.into_iter().find(|step| step.name() == name);
    let names = Qos2Step::ALL.map(Qos2Step::name);
    step.ok_or_else(|| format!("step = {name:?}: expected one of {}", names.join(", ")))
}
