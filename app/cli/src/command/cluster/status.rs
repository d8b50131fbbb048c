//! `highwater cluster status`: brokers, controller and the health that the controller reports.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::io::Write;
use std::thread;
use std::time::{Duration, Instant};

use clap::Args;
use highwater_client::kafka::{Client, ClientError, Quorum};
use highwater_protocol_admin::health::{Report, Status};
use serde_json::{Value, json};

use super::super::Bootstrap;
use super::super::failure::{Failure, exit};
use super::super::output::{self, Output};
use super::view::{BrokerState, View};
use super::{NAMED_MAX, abbreviated_list};
use crate::command::terminal;

pub const EXAMPLES: &str = "\
Examples:
  highwater cluster status
  highwater cluster status --wait 60                 between the steps of a rolling restart
  highwater cluster status -o json | jq '.partitions.under_replicated.count'

The command applies the same rules as /health. If the cluster is unhealthy, it says why and exits
with 1 (5 with --wait): for example, a broker is fenced, a disk is full, or a partition is
under-replicated. Warnings, such as a topic with too few replicas or security settings that differ
between brokers, change the exit code only with --strict. Without a controller, partition state is
null in JSON.";

/// The polling interval.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Arguments of `cluster status`.
#[derive(Args)]
pub struct StatusArgs {
    #[command(flatten)]
    bootstrap: Bootstrap,
    /// Wait up to this long until the cluster is healthy and no reassignment is in progress.
    #[arg(long, value_name = "DURATION", value_parser = crate::units::seconds::<u64>)]
    wait: Option<u64>,
    /// Count warnings as unhealthy.
    #[arg(long)]
    strict: bool,
    /// Output format.
    #[arg(short, long, value_enum, default_value = "table")]
    output: Output,
}

pub(super) fn run(args: &StatusArgs) -> Result<(), Failure> {
    let limit = Duration::from_secs(args.wait.unwrap_or(0));
    let began = Instant::now();
    let (addresses, login) = args.bootstrap.resolve()?;
    let mut client = loop {
        match Client::connect(&addresses.list(), &login) {
            Err(error @ ClientError::Login(_)) => return Err(error.into()),
            // The whole cluster may still be starting.
            Err(_) if began.elapsed() < limit => thread::sleep(POLL_INTERVAL),
            connected => break connected?,
        }
    };
    let worst = if args.strict {
        Status::Ok
    } else {
        Status::Warning
    };
    let problem = |it: &Snapshot| {
        // A rolling restart need not wait for bridges, links, the login hook or absent devices.
        let is_external = |code: &str| {
            args.wait.is_some()
                && !args.strict
                && [
                    "bridge_down",
                    "link_down",
                    "link_blocked",
                    "link_paused",
                    "login_hook_failing",
                    "mqtt_backlog_at_risk",
                    "site_blocked",
                    "site_silent",
                ]
                .contains(&code)
        };
        if it
            .health
            .reasons
            .iter()
            .any(|it| it.severity > worst && !is_external(&it.code))
            || it.quorum.leader < 0
        {
            Some("the cluster is not healthy")
        } else if args.wait.is_some()
            && it.count("replication_pending") > it.count("replication_needs_brokers")
        {
            Some("restored or imported partitions are still being replicated")
        } else {
            (args.wait.is_some() && !it.moving.is_empty())
                .then_some("a reassignment is still in progress")
        }
    };
    let snapshot = loop {
        match Snapshot::fetch(&mut client) {
            // Retry: the broker that was queried may be the one that is restarting.
            Err(error) if began.elapsed() >= limit || !is_transient(&error) => {
                return Err(error.into());
            }
            Ok(snapshot) if problem(&snapshot).is_none() || began.elapsed() >= limit => {
                break snapshot;
            }
            _ => thread::sleep(POLL_INTERVAL),
        }
    };
    match args.output {
        Output::Table => terminal::stdout().write_all(text(&snapshot).as_bytes())?,
        Output::Json => output::print_json(&json(&snapshot))?,
    }
    let reasons = snapshot.health.reasons.iter().map(|it| match it.severity {
        Status::Warning => format!("Warning: {it}"),
        _ => it.to_string(),
    });
    let Some(why) = problem(&snapshot) else {
        for warning in reasons {
            writeln!(terminal::stderr(), "{warning}")?;
        }
        return Ok(());
    };
    let (code, when) = match args.wait {
        Some(seconds) => (
            exit::TIMED_OUT,
            format!(" after {}", output::count(seconds, "second")),
        ),
        None => (exit::FAILED, String::new()),
    };
    let lines = [vec![format!("{why}{when}.")], reasons.collect()].concat();
    let message = lines.join("\n  ");
    Err(Failure { code, message })
}

/// What the command shows.
struct Snapshot {
    view: View,
    quorum: Quorum,
    health: Report,
    /// The partitions that are being reassigned.
    moving: Vec<String>,
}

impl Snapshot {
    fn fetch(client: &mut Client) -> Result<Self, ClientError> {
        let mut view = View::of(client)?;
        let mut quorum = client.quorum()?;
        // A broker that is back from an isolation knows the controller before it has caught up, and
        // still describes the healthy cluster that it left. Only the controller is always up to date.
        let is_reachable = matches!(
            view.states.get(&quorum.leader),
            Some(BrokerState::Live | BrokerState::Drained)
        );
        let controller = view.brokers.brokers.get(&quorum.leader);
        let has_switched = is_reachable && controller.is_some_and(|it| client.prefer(&it.addr));
        let moving = client.reassignments()?.into_keys();
        let moving: Vec<_> = moving
            .map(|(topic, index)| format!("{topic}-{index}"))
            .collect();
        let health = client.health()?;
        // The table must not show a problem that has ended in the meantime.
        if has_switched || health.is_healthy() {
            (view, quorum) = (View::of(client)?, client.quorum()?);
        }
        if !moving.is_empty() && health.tolerated_failures.is_some() {
            for id in super::view::decommissioning(client)? {
                view.states.entry(id).and_modify(|it| {
                    if *it == BrokerState::Live {
                        *it = BrokerState::Drained
                    }
                });
            }
        }
        Ok(Self {
            view,
            quorum,
            health,
            moving,
        })
    }

    /// Whether leaders and ISRs are known. Without a controller, the metadata may be stale.
    fn is_current(&self) -> bool {
        self.quorum.leader >= 0 && self.health.tolerated_failures.is_some()
    }

    /// The number of partitions to which the reason `code` applies.
    fn count(&self, code: &str) -> u64 {
        self.health
            .reason(code)
            .and_then(|it| it.count)
            .unwrap_or(0)
    }
}

fn is_transient(error: &ClientError) -> bool {
    error.is_retriable() || error.is_unreachable()
}

/// The ids of all brokers and quorum members.
fn all_node_ids(view: &View, quorum: &Quorum) -> BTreeSet<i32> {
    let brokers = view.brokers.brokers.keys();
    brokers.chain(quorum.members.keys()).copied().collect()
}

/// The number of partitions that a broker leads, and the number of replicas that it hosts.
fn load(view: &View, id: i32) -> (usize, usize) {
    let leads = view.partitions().filter(|(_, one)| one.leader == id);
    let holds = view
        .partitions()
        .filter(|(_, one)| one.replicas.contains(&id));
    (leads.count(), holds.count())
}

/// The displayed state of broker `id`; `None` if it is not registered.
fn state(view: &View, quorum: &Quorum, id: i32) -> Option<&'static str> {
    match view.states.get(&id)? {
        // Without a controller, the broker's liveness is unknown.
        BrokerState::Unreachable if quorum.leader < 0 => Some("unreachable"),
        status => Some(status.label()),
    }
}

fn text(snapshot: &Snapshot) -> String {
    let Snapshot { view, quorum, .. } = snapshot;
    let mut text = format!("cluster {}, ", view.brokers.cluster_id);
    let _ = match quorum.leader {
        -1 => writeln!(
            text,
            "NO CONTROLLER: a majority of the voters must be up. Showing one broker's last known \
             state."
        ),
        leader => writeln!(text, "broker {leader} is the controller"),
    };
    let rows = all_node_ids(view, quorum).into_iter().map(|id| {
        let broker = view.brokers.brokers.get(&id);
        let dash = || "-".to_owned();
        let (leads, holds) = load(view, id);
        let role = match quorum.members.get(&id) {
            None => dash(),
            Some(_) if id == quorum.leader => "controller".to_owned(),
            Some(member) => {
                let role = if member.is_voter { "voter" } else { "follower" };
                match member.lag {
                    None | Some(0) => role.to_owned(),
                    Some(lag) => format!("{role}, {lag} behind"),
                }
            }
        };
        vec![
            id.to_string(),
            broker.map_or_else(dash, |broker| broker.addr.clone()),
            broker
                .and_then(|broker| broker.rack.clone())
                .unwrap_or_else(dash),
            state(view, quorum, id).unwrap_or("unregistered").to_owned(),
            if snapshot.is_current() {
                leads.to_string()
            } else {
                "?".to_owned()
            },
            holds.to_string(),
            role,
        ]
    });
    let header = [
        "broker", "address", "rack", "state", "leads", "replicas", "quorum",
    ];
    text.push_str(&output::table(&header, &rows.collect::<Vec<_>>()));
    text + &summary(snapshot)
}

fn summary(snapshot: &Snapshot) -> String {
    let Snapshot {
        view,
        health,
        moving,
        ..
    } = snapshot;
    let count = output::count(view.partitions().count() as u64, "partition");
    let Some(tolerated) = health.tolerated_failures.filter(|_| snapshot.is_current()) else {
        return format!("{count}. Leaders and ISRs are unknown without a controller.\n");
    };
    let codes = ["offline_partitions", "under_replicated", "under_min_isr"];
    let mut text = match codes.map(|code| snapshot.count(code)) {
        [0, 0, 0] => format!("{count}, none without a leader, all replicas in sync.\n"),
        [offline, under_replicated, under_min] => format!(
            "{count}: {offline} without a leader, {under_replicated} under-replicated, {under_min} \
             under min.insync.replicas.\n"
        ),
    };
    let pending = snapshot.count("replication_pending");
    if pending > 0 {
        let _ = writeln!(
            text,
            "  {pending} still to be replicated after a restore or an import"
        );
    }
    if !moving.is_empty() {
        let _ = writeln!(
            text,
            "  {} being reassigned: {}",
            moving.len(),
            abbreviated_list(moving)
        );
    }
    let _ = writeln!(text, "Further broker failures tolerated: {tolerated}.");
    text
}

fn json(snapshot: &Snapshot) -> Value {
    let Snapshot {
        view,
        quorum,
        health,
        moving,
    } = snapshot;
    let brokers = all_node_ids(view, quorum).into_iter().map(|id| {
        let broker = view.brokers.brokers.get(&id);
        let (leads, holds) = load(view, id);
        let member = quorum.members.get(&id);
        json!({
            "id": id,
            "address": broker.map(|broker| &broker.addr),
            "rack": broker.and_then(|broker| broker.rack.as_ref()),
            "state": state(view, quorum, id),
            "leads": snapshot.is_current().then_some(leads),
            "replicas": holds,
            "quorum": member,
        })
    });
    // The fields are present even without a controller, so that scripts read null and do not fail.
    let listed = |count: u64, first: Value| {
        if snapshot.is_current() {
            json!({"count": count, "first": first})
        } else {
            json!({"count": null, "first": null})
        }
    };
    let affected = |code| {
        let first = health.reason(code).map_or(&[][..], |it| &it.details);
        listed(snapshot.count(code), json!(first))
    };
    json!({
        "cluster_id": view.brokers.cluster_id,
        "controller": (quorum.leader >= 0).then_some(quorum.leader),
        "health": health,
        "brokers": brokers.collect::<Vec<_>>(),
        "partitions": {
            "count": view.partitions().count(),
            "without_leader": affected("offline_partitions"),
            "under_replicated": affected("under_replicated"),
            "under_min_in_sync": affected("under_min_isr"),
            "replication_pending": affected("replication_pending"),
            "moving": listed(moving.len() as u64, json!(moving[..moving.len().min(NAMED_MAX)])),
        },
    })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use highwater_client::kafka::{Brokers, Cluster, QuorumMember};

    #[test]
    fn without_a_controller_the_state_of_partitions_is_unknown() {
        let view = View {
            brokers: Brokers {
                cluster_id: "c".to_owned(),
                brokers: BTreeMap::new(),
            },
            states: BTreeMap::from([(1, BrokerState::Live), (2, BrokerState::Unreachable)]),
            topics: Cluster::default(),
        };
        let member = QuorumMember {
            is_voter: true,
            lag: None,
        };
        let quorum = Quorum {
            leader: -1,
            members: BTreeMap::from([(1, member), (2, member)]),
        };
        let snapshot = Snapshot {
            view,
            quorum,
            health: Report::down("no_controller", ""),
            moving: Vec::new(),
        };
        insta::assert_snapshot!(text(&snapshot), @"
        cluster c, NO CONTROLLER: a majority of the voters must be up. Showing one broker's last known state.
        BROKER  ADDRESS  RACK  STATE        LEADS  REPLICAS  QUORUM
        1       -        -     live         ?      0         voter
        2       -        -     unreachable  ?      0         voter
        0 partitions. Leaders and ISRs are unknown without a controller.
        ");
        let unknown = json!({"count": null, "first": null});
        let partitions = &json(&snapshot)["partitions"];
        assert_eq!(partitions["under_replicated"], unknown);
    }
}
