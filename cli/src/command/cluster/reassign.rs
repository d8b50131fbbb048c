//! `highwater cluster reassign`: moves replicas to other brokers.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::thread;
use std::time::{Duration, Instant};

use clap::Args;

use super::super::confirm::confirmed;
use super::super::failure::{Failure, exit};
use super::super::output;
use super::view::held_count;
use super::which::{self, Which};
use super::{Moved, Moving, check_all};
use crate::client::Client;

pub(super) const EXAMPLES: &str = "\
Examples:
  highwater cluster reassign orders --to 1,2,4 --dry-run
  highwater cluster reassign orders --to 1,2,4 --wait
  highwater cluster reassign orders:0 --to 4,1,2
  highwater cluster reassign orders --cancel

The first broker is the one that leads when leaderships are balanced next; `highwater cluster elect` does
that at once. For a whole topic the list turns from partition to partition, so that all of them lead some.
The old replicas stay until the new ones have everything. Exit code 5 when they have not within the time
of --wait; the move goes on. --cancel brings back the old replicas but, as in Kafka, not their order.";

/// The pause between two looks.
const PAUSE: Duration = Duration::from_millis(200);

/// Arguments of `cluster reassign`.
#[derive(Args)]
#[group(id = "where", required = true, args = ["to", "cancel"])]
pub struct ReassignArgs {
    #[command(flatten)]
    moving: Moving,
    /// A topic, or one partition of it.
    #[arg(value_name = "TOPIC[:PARTITION]", value_parser = which::parse)]
    which: Which,
    /// The brokers that hold it then.
    #[arg(long, value_name = "BROKER,...", value_delimiter = ',')]
    to: Vec<i32>,
    /// Take back moves that are under way.
    #[arg(long)]
    cancel: bool,
    /// Do not ask before a partition gets fewer replicas than it has.
    #[arg(short, long)]
    yes: bool,
    /// Wait until the replicas are there, at most so long [default: 3600].
    #[arg(long, value_name = "SECONDS", num_args = 0..=1)]
    #[arg(default_missing_value = "3600")]
    wait: Option<u64>,
}

pub(super) fn run(args: &ReassignArgs) -> Result<(), Failure> {
    let moving = &args.moving;
    let mut client = moving.bootstrap.connect()?;
    let (_, topic) = client.topic(&args.which.topic, false)?;
    if moving.dry_run {
        args.check_brokers(&mut client)?;
    }
    let under_way = client.moves()?;
    let (mut moves, mut moved) = (BTreeMap::new(), Vec::new());
    // How many replicas each partition has that is to have fewer.
    let mut shrinking = Vec::new();
    for partition in args.which.of(&topic)? {
        let place = (topic.name.clone(), partition.index);
        let before = &partition.replicas;
        let target = match (args.cancel, under_way.get(&place)) {
            (true, None) => continue,
            (true, Some(way)) => {
                let stays = before.iter().filter(|id| !way.adding.contains(id));
                moves.insert(place, None);
                stays.copied().collect()
            }
            (false, _) => {
                let target = args.target(partition.index);
                let held = held_count(partition, under_way.get(&place));
                shrinking.extend((target.len() < held).then_some(held));
                moves.insert(place, Some(target.clone()));
                target
            }
        };
        moved.push(Moved {
            topic: topic.name.clone(),
            partition: partition.index,
            before: before.clone(),
            after: target,
        });
    }
    if !moving.dry_run && !args.yes && !args.may_shrink(&shrinking)? {
        return Err(Failure::failed(format!(
            "no replicas of topic {:?} were moved",
            topic.name
        )));
    }
    if !moving.dry_run && !moves.is_empty() {
        check_all(client.reassign(&moves)?)?;
        args.warn_of_absent(&mut client)?;
        if let Some(seconds) = args.wait {
            arrive(&mut client, moves.keys().cloned().collect(), seconds)?;
        }
    }
    // An operator may stop a broker because of this output, so it must say whether the records are
    // on the other brokers yet. A cancelled move ends at once, unless too few of the old replicas
    // are in sync.
    let is_back = args.cancel
        && (moving.dry_run
            || client
                .moves()?
                .keys()
                .all(|place| !moves.contains_key(place)));
    let is_there = args.wait.is_some() || is_back;
    let now = if is_there { "now" } else { "on the way to" };
    let nothing = format!(
        "nothing to cancel: no replicas of {} are on their way",
        args.which
    );
    moving.print("replicas", now, &moved, &nothing)
}

impl ReassignArgs {
    /// Refuses the lists that the controller would: Kafka's request cannot ask it without acting.
    fn check_brokers(&self, client: &mut Client) -> Result<(), Failure> {
        let known = client.brokers()?.brokers;
        for (at, id) in self.to.iter().enumerate() {
            if !known.contains_key(id) {
                return Err(Failure::failed(format!(
                    "no broker {id} is registered: `highwater cluster status` names all"
                )));
            }
            if self.to[..at].contains(id) {
                return Err(Failure::usage(format!("--to names broker {id} twice")));
            }
        }
        Ok(())
    }

    /// Says which of the new brokers are down: the move waits for them.
    fn warn_of_absent(&self, client: &mut Client) -> Result<(), Failure> {
        let known = client.brokers()?.brokers;
        let is_absent = |id: &&i32| known.get(id).is_some_and(|broker| broker.is_fenced);
        for id in self.to.iter().filter(is_absent) {
            writeln!(
                io::stderr(),
                "Broker {id} is down: replicas that it lacks wait for it. --cancel takes the move back."
            )?;
        }
        Ok(())
    }

    /// The brokers for one partition, the preferred leader first.
    fn target(&self, partition: i32) -> Vec<i32> {
        let mut target = self.to.clone();
        if self.which.partition.is_none() {
            let turns = usize::try_from(partition).unwrap_or(0) % target.len().max(1);
            target.rotate_left(turns);
        }
        target
    }

    /// Asks whether partitions may have fewer replicas than they have, if `shrinking` names any.
    fn may_shrink(&self, shrinking: &[usize]) -> Result<bool, Failure> {
        let Some(most) = shrinking.iter().max() else {
            return Ok(true);
        };
        let plan = format!(
            "{} of topic {:?} from {} to {}",
            output::count(shrinking.len() as u64, "partition"),
            self.which.topic,
            output::count(*most as u64, "replica"),
            self.to.len()
        );
        confirmed("shrink", &plan)
    }
}

/// Waits until no replicas of `places` are being moved any more.
fn arrive(client: &mut Client, places: Vec<(String, i32)>, seconds: u64) -> Result<(), Failure> {
    let began = Instant::now();
    loop {
        let moves = client.moves()?;
        let left = places.iter().filter(|place| moves.contains_key(place));
        let left = left.count() as u64;
        if left == 0 {
            return Ok(());
        }
        if began.elapsed() >= Duration::from_secs(seconds) {
            return Err(Failure {
                code: exit::TIMED_OUT,
                message: format!(
                    "replicas of {} are still on their way after {seconds} seconds. They go on; \
                     `highwater cluster status` shows when they are there.",
                    output::count(left, "partition")
                ),
            });
        }
        thread::sleep(PAUSE);
    }
}
