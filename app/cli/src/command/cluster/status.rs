//! `highwater cluster status`: brokers, controller and unhealthy partitions.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::io::{self, Write};
use std::thread;
use std::time::{Duration, Instant};

use clap::Args;
use highwater_client::kafka::{Client, ClientError, Quorum};
use highwater_server::health::{ClusterFacts, Facts, Report, assess};
use highwater_types::BrokerId;
use serde_json::{Value, json};

use super::super::Bootstrap;
use super::super::failure::{Failure, exit};
use super::super::output::{self, Output};
use super::view::{BrokerState, PartitionHealth, View};
use super::{NAMED_MAX, abbreviated_list};

pub(super) const EXAMPLES: &str = "\
Examples:
  highwater cluster status
  highwater cluster status --wait 60                 between the steps of a rolling restart
  highwater cluster status -o json | jq '.partitions.under_replicated.count'

If the cluster is unhealthy, the command says why and exits with 1 (5 with --wait): a node is
fenced, a partition has no leader or is under-replicated, or the quorum has no leader or too few
voters. A broker is fenced while it sends no heartbeats or has not caught up, and a decommissioned
one until `highwater cluster remove`. Without a controller, partition state is null in JSON.
--wait also waits for reassignments. A broker's /health also reports problems of its disk.";

/// The polling interval.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Arguments of `cluster status`.
#[derive(Args)]
pub struct StatusArgs {
    #[command(flatten)]
    bootstrap: Bootstrap,
    /// Wait up to this long until all nodes are up and every partition has a leader and a full ISR.
    #[arg(long, value_name = "DURATION", value_parser = crate::units::seconds::<u64>)]
    wait: Option<u64>,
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
    let (view, trouble, quorum) = loop {
        match fetch_status(&mut client) {
            // Retry: the broker that was queried may be the one that is restarting.
            Err(error) if began.elapsed() >= limit || !is_transient(&error) => {
                return Err(error.into());
            }
            Ok((view, trouble, quorum))
                if is_settled(&view, trouble.as_ref(), &quorum) || began.elapsed() >= limit =>
            {
                break (view, trouble, quorum);
            }
            _ => thread::sleep(POLL_INTERVAL),
        }
    };
    match args.output {
        Output::Table => {
            let text = text(&view, &quorum, trouble.as_ref());
            io::stdout().write_all(text.as_bytes())?;
        }
        Output::Json => output::print_json(&json(&view, &quorum, trouble.as_ref()))?,
    }
    let reasons = health(&view, trouble.as_ref(), &quorum).reasons;
    let reasons: Vec<String> = reasons.into_iter().map(|reason| reason.message).collect();
    let why = match reasons.is_empty() {
        true if args.wait.is_none() || is_settled(&view, trouble.as_ref(), &quorum) => {
            return Ok(());
        }
        true => "a reassignment is still in progress".to_owned(),
        false => "the cluster is not healthy".to_owned(),
    };
    let (code, when) = match args.wait {
        Some(seconds) => (
            exit::TIMED_OUT,
            format!(" after {}", output::count(seconds, "second")),
        ),
        None => (exit::FAILED, String::new()),
    };
    let lines = [vec![format!("{why}{when}.")], reasons].concat();
    let message = lines.join("\n  ");
    Err(Failure { code, message })
}

/// Fetches the current cluster state. Partition health is `None` without a controller, because the
/// broker's metadata may be stale.
fn fetch_status(
    client: &mut Client,
) -> Result<(View, Option<PartitionHealth>, Quorum), ClientError> {
    let quorum = client.quorum()?;
    let mut view = View::of(client)?;
    // A broker that is back from an isolation knows the controller before it has caught up, and
    // still describes the healthy cluster that it left. Only the controller is always up to date.
    if let Some(BrokerState::Live | BrokerState::Drained) = view.states.get(&quorum.leader)
        && let Some(controller) = view.brokers.brokers.get(&quorum.leader)
        && client.prefer(&controller.addr)
    {
        view = View::of(client)?;
    }
    let trouble = PartitionHealth::of(client, &view)?;
    Ok((view, (quorum.leader >= 0).then_some(trouble), quorum))
}

/// Whether `--wait` is over. A cluster of three or more nodes then tolerates the failure of any one.
fn is_settled(view: &View, trouble: Option<&PartitionHealth>, quorum: &Quorum) -> bool {
    health(view, trouble, quorum).is_ok() && trouble.is_some_and(|it| it.reassigning.is_empty())
}

/// Applies the rules of `/health` to the facts that Kafka's protocol provides.
fn health(view: &View, trouble: Option<&PartitionHealth>, quorum: &Quorum) -> Report {
    let mut nodes = all_node_ids(view, quorum);
    let hosts: BTreeSet<&i32> = view.partitions().flat_map(|it| &it.1.replicas).collect();
    if hosts.is_empty() || (hosts.len() == 1 && nodes.len() < 3) {
        // The nodes of a new cluster register one by one, also if the first has imported topics, so
        // count every node in `cluster.nodes`. Later that list may include nodes that were removed.
        nodes.extend(&view.listed);
    }
    let is_fenced = |id: &&i32| matches!(view.states.get(id), None | Some(BrokerState::Fenced));
    let fenced = nodes.iter().filter(is_fenced);
    let cluster = ClusterFacts {
        lacks_controller: trouble.is_none(),
        node_count: nodes.len(),
        voter_count: quorum.members.values().filter(|it| it.is_voter).count(),
        fenced_brokers: fenced.map(|id| BrokerId(id.unsigned_abs())).collect(),
        leaving_brokers: Vec::new(),
        offline_partitions: trouble.map_or(0, |it| it.leaderless.len()),
        leaderless: trouble.map(|it| it.awaited.clone()).unwrap_or_default(),
        under_min_isr_partitions: trouble.map_or(0, |it| it.under_min.len()),
        under_replicated_partitions: trouble.map_or(0, |it| it.under_replicated.len()),
    };
    assess(&Facts {
        cluster,
        ..Facts::default()
    })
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

fn text(view: &View, quorum: &Quorum, trouble: Option<&PartitionHealth>) -> String {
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
            trouble.map_or("?".to_owned(), |_| leads.to_string()),
            holds.to_string(),
            role,
        ]
    });
    let header = [
        "broker", "address", "rack", "state", "leads", "replicas", "quorum",
    ];
    text.push_str(&output::table(&header, &rows.collect::<Vec<_>>()));
    let count = output::count(view.partitions().count() as u64, "partition");
    let Some(trouble) = trouble else {
        let _ = writeln!(
            text,
            "{count}. Leaders and ISRs are unknown without a controller."
        );
        return text;
    };
    if trouble.is_healthy() {
        let _ = writeln!(
            text,
            "{count}, none without a leader, all replicas in sync."
        );
    } else {
        let _ = writeln!(text, "{count}:");
        named(&mut text, "without a leader", &trouble.leaderless);
        named(&mut text, "under-replicated", &trouble.under_replicated);
        named(&mut text, "under min.insync.replicas", &trouble.under_min);
    }
    if !trouble.reassigning.is_empty() {
        named(&mut text, "being reassigned", &trouble.reassigning);
    }
    text
}

fn named(text: &mut String, what: &str, partitions: &[String]) {
    let colon = if partitions.is_empty() { "" } else { ": " };
    let (count, first) = (partitions.len(), abbreviated_list(partitions));
    let _ = writeln!(text, "  {count} {what}{colon}{first}");
}

fn json(view: &View, quorum: &Quorum, trouble: Option<&PartitionHealth>) -> Value {
    let brokers = all_node_ids(view, quorum).into_iter().map(|id| {
        let broker = view.brokers.brokers.get(&id);
        let (leads, holds) = load(view, id);
        let member = quorum.members.get(&id);
        json!({
            "id": id,
            "address": broker.map(|broker| &broker.addr),
            "rack": broker.and_then(|broker| broker.rack.as_ref()),
            "state": state(view, quorum, id),
            "leads": trouble.map(|_| leads),
            "replicas": holds,
            "quorum": member.map(|member| json!({"voter": member.is_voter, "lag": member.lag})),
        })
    });
    // The fields are present even without a controller, so that scripts read null and do not fail.
    let some = |partitions: fn(&PartitionHealth) -> &Vec<String>| {
        let partitions = trouble.map(partitions);
        let first = partitions.map(|names| &names[..names.len().min(NAMED_MAX)]);
        json!({"count": partitions.map(Vec::len), "first": first})
    };
    json!({
        "cluster_id": view.brokers.cluster_id,
        "controller": (quorum.leader >= 0).then_some(quorum.leader),
        "health": health(view, trouble, quorum),
        "brokers": brokers.collect::<Vec<_>>(),
        "partitions": {
            "count": view.partitions().count(),
            "without_leader": some(|trouble| &trouble.leaderless),
            "under_replicated": some(|trouble| &trouble.under_replicated),
            "under_min_in_sync": some(|trouble| &trouble.under_min),
            "moving": some(|trouble| &trouble.reassigning),
        },
    })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use highwater_client::kafka::{Brokers, Cluster, Partition, QuorumMember, Topic};

    #[test]
    fn a_new_cluster_is_unhealthy_until_every_node_has_joined() {
        let mut view = View {
            brokers: Brokers {
                cluster_id: "c".to_owned(),
                brokers: BTreeMap::new(),
            },
            states: BTreeMap::from([(1, BrokerState::Live)]),
            listed: BTreeSet::from([1, 2, 3]),
            topics: Cluster::default(),
        };
        let member = |is_voter| QuorumMember {
            is_voter,
            lag: Some(0),
        };
        let mut quorum = Quorum {
            leader: 1,
            members: BTreeMap::from([(1, member(true))]),
        };
        let check = |view: &View, quorum: &Quorum| health(view, Some(&Default::default()), quorum);
        let fenced = &check(&view, &quorum).reasons[0].message;
        assert!(fenced.starts_with("Brokers 2, 3 are fenced"), "{fenced}");
        view.states
            .extend([(2, BrokerState::Live), (3, BrokerState::Live)]);
        quorum
            .members
            .extend([(2, member(true)), (3, member(false))]);
        assert_eq!(
            check(&view, &quorum).codes(),
            ["too_few_voters"],
            "with two voters, no failure is tolerated"
        );
        quorum.members.insert(3, member(true));
        assert!(check(&view, &quorum).is_ok());
        view.states.insert(2, BrokerState::Fenced);
        assert_eq!(check(&view, &quorum).codes(), ["fenced_brokers"]);
    }

    #[test]
    fn imported_topics_do_not_hide_the_nodes_that_have_not_joined() {
        let check = |joined: &[i32], replicas: &[i32]| {
            let partition = Partition {
                index: 0,
                leader: 1,
                leader_epoch: 0,
                replicas: replicas.to_vec(),
                isr: replicas.to_vec(),
            };
            let topic = Topic {
                name: "t".to_owned(),
                id: Default::default(),
                internal: false,
                partitions: vec![partition],
            };
            let mut view = View {
                brokers: Brokers {
                    cluster_id: "c".to_owned(),
                    brokers: BTreeMap::new(),
                },
                states: joined.iter().map(|id| (*id, BrokerState::Live)).collect(),
                listed: BTreeSet::from([1, 2, 3, 4]),
                topics: Cluster::default(),
            };
            view.topics.topics.insert("t".to_owned(), topic);
            let voter = || QuorumMember {
                is_voter: true,
                lag: Some(0),
            };
            let members = joined.iter().map(|id| (*id, voter())).collect();
            let quorum = Quorum { leader: 1, members };
            health(&view, Some(&Default::default()), &quorum).is_ok()
        };
        assert!(!check(&[1], &[1]));
        assert!(!check(&[1, 2], &[1]));
        assert!(check(&[1, 2, 3], &[1, 2, 3]), "node 4 was removed");
    }

    #[test]
    fn without_a_controller_the_state_of_partitions_is_unknown() {
        let view = View {
            brokers: Brokers {
                cluster_id: "c".to_owned(),
                brokers: BTreeMap::new(),
            },
            states: BTreeMap::from([(1, BrokerState::Live), (2, BrokerState::Unreachable)]),
            listed: BTreeSet::new(),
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
        assert_eq!(health(&view, None, &quorum).codes(), ["no_controller"]);
        insta::assert_snapshot!(text(&view, &quorum, None), @"
        cluster c, NO CONTROLLER: a majority of the voters must be up. Showing one broker's last known state.
        BROKER  ADDRESS  RACK  STATE        LEADS  REPLICAS  QUORUM
        1       -        -     live         ?      0         voter
        2       -        -     unreachable  ?      0         voter
        0 partitions. Leaders and ISRs are unknown without a controller.
        ");
        let unknown = json!({"count": null, "first": null});
        let partitions = &json(&view, &quorum, None)["partitions"];
        assert_eq!(partitions["under_replicated"], unknown);
    }
}
