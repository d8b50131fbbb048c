//! `highwater cluster drain` and `cluster undrain`: leaderships leave a broker and come back.

use std::thread;
use std::time::{Duration, Instant};

use clap::Args;

use super::super::failure::{Failure, exit};
use super::super::output;
use super::view::{Standing, View};
use super::{Moved, Moving, check_all, first_of};
use crate::client::{Client, Election, Owner};

pub(super) const DRAIN_EXAMPLES: &str = "\
Examples:
  highwater cluster drain 2 --dry-run
  highwater cluster drain 2
  highwater cluster drain 2 --timeout 300

The broker goes on to hold its replicas, and to lead what no other replica in sync could lead. A stop by
SIGTERM gives leaderships away as well; after a drain they do not come back by themselves. Exit code 5 when
others did not take over in time: they go on to do so.";

pub(super) const UNDRAIN_EXAMPLES: &str = "\
Examples:
  highwater cluster undrain 2 --dry-run
  highwater cluster undrain 2

It gets the leaderships of the partitions whose first replica it holds, as soon as that is in sync. Exit code 5
when some are not in time.";

/// The setting that keeps a broker from leading.
const SETTING: &str = "broker.drained";

/// The pause between two looks.
const PAUSE: Duration = Duration::from_millis(100);

/// Arguments of `cluster drain`.
#[derive(Args)]
pub struct DrainArgs {
    #[command(flatten)]
    moving: Moving,
    /// The broker's number.
    broker: i32,
    /// How long to wait until others lead.
    #[arg(long, value_name = "SECONDS", default_value = "60")]
    timeout: u64,
}

/// Arguments of `cluster undrain`.
#[derive(Args)]
pub struct UndrainArgs {
    #[command(flatten)]
    moving: Moving,
    /// The broker's number.
    broker: i32,
    /// How long to wait until its replicas are in sync.
    #[arg(long, value_name = "SECONDS", default_value = "60")]
    timeout: u64,
}

pub(super) fn drain(args: &DrainArgs) -> Result<(), Failure> {
    let (id, moving) = (args.broker, &args.moving);
    let mut client = moving.bootstrap.connect()?;
    let before = view_with(&mut client, id)?;
    let led = before.partitions().filter(|(_, one)| one.leader == id);
    let movable = led.filter(|(_, one)| before.others_can_lead(one, id));
    let mut moved: Vec<Moved> = movable
        .map(|(topic, partition)| Moved {
            topic: topic.to_owned(),
            partition: partition.index,
            before: vec![id],
            after: before.heirs(partition, id).collect(),
        })
        .collect();
    if moving.dry_run {
        // `after` names every candidate: the controller chooses one when the time comes.
        let nothing =
            format!("nothing would move: broker {id} leads no partition that another one can lead");
        return moving.print_leaders(&moved, &nothing);
    }
    client.alter_configs(
        Owner::Broker(id),
        &[(SETTING.to_owned(), Some("true".to_owned()))],
    )?;
    let (began, limit) = (Instant::now(), Duration::from_secs(args.timeout));
    let left = loop {
        let now = View::of(&mut client)?;
        for one in &mut moved {
            let mut partitions = now.partitions();
            let found = partitions
                .find(|(topic, known)| *topic == one.topic && known.index == one.partition);
            one.after = found.map_or(Vec::new(), |(_, known)| vec![known.leader]);
        }
        let led = now.partitions().filter(|(_, one)| one.leader == id);
        let (late, alone): (Vec<_>, Vec<_>) =
            led.partition(|(_, one)| now.others_can_lead(one, id));
        if late.is_empty() {
            let names = alone.iter();
            let names = names.map(|(topic, one)| format!("{topic}-{}", one.index));
            break names.collect::<Vec<_>>();
        }
        if began.elapsed() >= limit {
            return Err(Failure {
                code: exit::TIMED_OUT,
                message: format!(
                    "broker {id} still leads {} that others can lead, after {} seconds. They go \
                     on to take over; `highwater cluster status` shows how far it is.",
                    output::count(late.len() as u64, "partition"),
                    args.timeout
                ),
            });
        }
        thread::sleep(PAUSE);
    };
    let rest = match left.len() {
        0 => "nothing".to_owned(),
        count => format!(
            "only {} that no other live, undrained broker has in sync: {}",
            output::count(count as u64, "partition"),
            first_of(&left)
        ),
    };
    moving.print_with(&moved, &format!("broker {id} is drained: it leads {rest}"))
}

pub(super) fn undrain(args: &UndrainArgs) -> Result<(), Failure> {
    let (id, moving) = (args.broker, &args.moving);
    let mut client = moving.bootstrap.connect()?;
    let view = view_with(&mut client, id)?;
    let due = view
        .partitions()
        .filter(|(_, one)| one.replicas.first() == Some(&id) && one.leader != id);
    let due: Vec<Moved> = due
        .map(|(topic, partition)| Moved {
            topic: topic.to_owned(),
            partition: partition.index,
            before: vec![partition.leader],
            after: vec![id],
        })
        .collect();
    if !moving.dry_run {
        client.alter_configs(Owner::Broker(id), &[(SETTING.to_owned(), None)])?;
        if !due.is_empty() {
            catch_up(&mut client, id, args.timeout)?;
            let places = due.iter().map(|one| (one.topic.clone(), one.partition));
            check_all(client.elect(Election::Preferred, &places.collect::<Vec<_>>())?)?;
        }
    }
    if moving.dry_run {
        let nothing = format!("nothing would move: broker {id} leads all that it should");
        return moving.print_leaders(&due, &nothing);
    }
    moving.print_with(&due, &format!("broker {id} may lead again"))
}

/// Waits until broker `id` is in sync in every partition whose first replica it holds.
fn catch_up(client: &mut Client, id: i32, seconds: u64) -> Result<(), Failure> {
    let began = Instant::now();
    loop {
        let now = client.cluster()?;
        let partitions = now.topics.values().flat_map(|topic| &topic.partitions);
        let late = partitions
            .filter(|one| one.replicas.first() == Some(&id) && !one.isr.contains(&id))
            .count() as u64;
        if late == 0 {
            return Ok(());
        }
        if began.elapsed() >= Duration::from_secs(seconds) {
            return Err(Failure {
                code: exit::TIMED_OUT,
                message: format!(
                    "broker {id} may lead again, and its replicas of {} are not in sync after \
                     {seconds} seconds. `highwater cluster elect` gives it their leaderships later.",
                    output::count(late, "partition")
                ),
            });
        }
        thread::sleep(PAUSE);
    }
}

/// The cluster, which must have a live broker `id`.
fn view_with(client: &mut Client, id: i32) -> Result<View, Failure> {
    let view = View::of(client)?;
    match view.standing.get(&id) {
        Some(Standing::Live | Standing::Drained | Standing::OutOfReach) => Ok(view),
        Some(Standing::Fenced) => Err(Failure::failed(format!(
            "broker {id} is fenced: it leads nothing. `highwater cluster status` shows when it is back."
        ))),
        None => Err(Failure::failed(format!(
            "there is no broker {id}: `highwater cluster status` shows all"
        ))),
    }
}
