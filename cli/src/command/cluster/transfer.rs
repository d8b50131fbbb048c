//! `highwater cluster transfer-leader`: makes another replica the leader of a partition, and its
//! preferred one.

use std::collections::BTreeMap;

use clap::Args;

use super::super::failure::Failure;
use super::view::{Standing, View};
use super::which::{self, Which};
use super::{Moved, Moving, check_all};
use crate::client::Election;

pub(super) const EXAMPLES: &str = "\
Examples:
  highwater cluster transfer-leader orders:0 --to 2 --dry-run
  highwater cluster transfer-leader orders:0 --to 2

The replica becomes the first one of the partition, which `cluster elect` and `cluster undrain` prefer.";

/// Arguments of `cluster transfer-leader`.
#[derive(Args)]
pub struct TransferArgs {
    #[command(flatten)]
    moving: Moving,
    /// The topic, or the partition of it.
    #[arg(value_name = "TOPIC[:PARTITION]", value_parser = which::parse)]
    which: Which,
    /// The partition, if it does not stand behind the topic.
    partition: Option<i32>,
    /// The broker that is to lead it; it must hold a replica in sync.
    #[arg(long, value_name = "BROKER")]
    to: i32,
}

pub(super) fn run(args: &TransferArgs) -> Result<(), Failure> {
    let (moving, to) = (&args.moving, args.to);
    let Some(partition) = args.which.partition.xor(args.partition) else {
        return Err(Failure::usage("name one partition, as in orders:0"));
    };
    let mut client = moving.bootstrap.connect()?;
    let (_, topic) = client.topic(&args.which.topic, false)?;
    let which = Which {
        topic: topic.name.clone(),
        partition: Some(partition),
    };
    let known = which.of(&topic)?[0];
    let name = format!("{}-{partition}", topic.name);
    if !known.replicas.contains(&to) {
        return Err(Failure::failed(format!(
            "broker {to} holds no replica of {name}: `highwater cluster reassign {}:{} --to ...` \
             moves replicas",
            topic.name, partition
        )));
    }
    if !known.isr.contains(&to) {
        return Err(Failure::failed(format!(
            "the replica of {name} on broker {to} is not in sync: it may lack records. \
             `highwater cluster status --wait 60` waits until it is."
        )));
    }
    if View::of(&mut client)?.standing.get(&to) == Some(&Standing::Drained) {
        return Err(Failure::failed(format!(
            "broker {to} is drained and leads only what nobody else can: `highwater cluster undrain {to}` lets \
             it lead again"
        )));
    }
    let place = (topic.name.clone(), partition);
    if client.moves()?.contains_key(&place) {
        return Err(Failure::failed(format!(
            "replicas of {name} are on their way to other brokers: wait for the end, or take that \
             back with `highwater cluster reassign {}:{} --cancel`",
            topic.name, partition
        )));
    }
    let others = known.replicas.iter().filter(|id| **id != to);
    let order: Vec<i32> = [to].iter().chain(others).copied().collect();
    if !moving.dry_run {
        if order != known.replicas {
            let moves = BTreeMap::from([(place.clone(), Some(order))]);
            check_all(client.reassign(&moves)?)?;
        }
        check_all(client.elect(Election::Preferred, &[place])?)?;
    }
    let moved = Moved {
        topic: topic.name.clone(),
        partition,
        before: vec![known.leader],
        after: vec![to],
    };
    moving.print_leaders(&[moved], "nothing moved")
}
