//! Waits until the sites and the centre have exchanged everything, and then compares them.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use highwater_protocol_admin::sites::{DescribeSites, SiteStatus};
use highwater_protocol_mqtt::topic;

use super::clients::{self, BRIEF, Messages, number_of};
use super::{Site, SitesPlan, State, operator};
use crate::client::retry::retry;
use crate::exemption::Exemption;
use crate::history::{Failure, MQTT_TOPIC_NAME};
use crate::plan::Direction;
use crate::run::Run;
use crate::workloads::links::check::await_health;
use crate::workloads::links::operator::{call, status};
use crate::workloads::links::pair::{ledger_of, metadata_of};
use crate::workloads::links::plan::LinkStep;
use crate::workloads::links::topics::{consume, leader_of, partition_count};
use crate::workloads::links::{ledger, steps};

const CATCH_UP_LIMIT: Duration = Duration::from_secs(150);

const CATCH_UP: &str = "link progress: the lag returns to 0 after the faults end";
const VIEW: &str = "sites: the centre shows each with its state, lag and waiting commands";
const COMMANDS: &str = "commands: each new one reaches its site once, unless it has expired";
const COMMAND_ORDER: &str = "command order: the commands of a topic name arrive in order";
const LOOPS: &str = "link loops: no record returns to a cluster that it has left";
const LOSS: &str = "no loss in a push link: every committed record arrives";
const ORDER: &str = "pushed order: the records of a key arrive in order";
const ONCE: &str = "pushed once: a record repeats only after a crash or a failover at the source";
const PLACEMENT: &str = "pushed messages: each is placed as if it had been published there";
const RIGHTS: &str = "site rights: a site publishes only where its MQTT ACLs allow";

/// A message in a log of the centre.
struct Stored {
    name: String,
    number: u64,
    /// The topic and the partition.
    place: (String, i32),
    is_pushed: bool,
}

pub(super) async fn all(plan: &SitesPlan, centre: &Rc<Run>) -> Result<(), Failure> {
    let sites = Site::all(centre);
    catch_up(centre, &sites).await?;
    if plan.options.goes_silent {
        check_silence(centre, &sites[0]).await?;
    }
    // From here on no name moves, and the centre publishes the sites' names too, for comparison.
    let last_moved = centre.state::<State>().last_number.get();
    for site in &sites {
        let mut names = site.names();
        clients::publish_each(centre, &site.run, &names).await?;
        names.retain(|name| !name.starts_with("all/"));
        catch_up(centre, &sites).await?;
        clients::publish_each(centre, centre, &names).await?;
    }
    let (stored, received) = (read(centre).await?, clients::receive(centre).await?);
    check_placement(&stored, if plan.moves_names() { last_moved } else { 0 })?;
    for site in &sites {
        ledger::update_one(&site.run);
        let checked = loops(site).and(check_pushed(centre, site, &stored, &received));
        checked.map_err(|failure| site.run.locate(failure))?;
        let checked = check_commands(centre, site, &stored, &clients::receive(&site.run).await?);
        checked.map_err(|failure| site.run.locate(failure))?;
        await_health(&site.run, false).await?;
    }
    centre.state::<State>().judged.update(|mut sum| {
        sum.judged += stored.len() as u64;
        sum
    });
    centre.history.borrow_mut().records_read += stored.len() as u64;
    Ok(())
}

/// The name, the number, and whether a crash or a failover may have repeated it, of each message that the
/// ledger of `site` has.
fn messages_of(site: &Site) -> Vec<(String, u64, bool)> {
    let ledger = ledger_of(&site.run);
    let messages = ledger.logs.values().flat_map(|log| {
        log.committed().map(|entry| {
            let [key, value] = [&entry.record.key, &entry.record.value]
                .map(|it| it.as_deref().unwrap_or_default());
            let name = String::from_utf8_lossy(key).into_owned();
            (
                name,
                number_of(value),
                entry.record.offset < log.failover_end,
            )
        })
    });
    messages.collect()
}

/// Checks that `site` has each of its own messages once.
pub(super) fn loops(site: &Site) -> Result<(), Failure> {
    let (names, mut seen) = (site.names(), BTreeSet::new());
    let mut own = messages_of(site)
        .into_iter()
        .filter(|(name, ..)| names.contains(name));
    own.find(|(_, number, _)| !seen.insert(*number))
        .map_or(Ok(()), |(name, number, _)| {
            Err(Failure::safety(
                LOOPS,
                format!("message {number} of {name} has come back"),
            ))
        })
}

async fn catch_up(centre: &Run, sites: &[Site]) -> Result<(), Failure> {
    retry(centre, CATCH_UP_LIMIT, async || {
        for site in sites {
            await_pushed(site).await?;
        }
        let shown = describe(centre).await?;
        let is_done = |it: &&SiteStatus| {
            let is_empty = it.commands.is_some_and(|backlog| backlog.count == 0);
            it.state() == "running" && it.site.report.lag_records == Some(0) && is_empty
        };
        if shown.len() != sites.len() || shown.iter().filter(is_done).count() != sites.len() {
            return Err(Failure::liveness(VIEW, format!("it shows {shown:?}")));
        }
        Ok(())
    })
    .await
}

async fn await_pushed(site: &Site) -> Result<(), Failure> {
    let failure = |what| site.run.locate(Failure::liveness(CATCH_UP, what));
    let link = status(&site.run).await;
    let link = link.map_err(|error| failure(format!("link status: {error}")))?;
    operator::skip_rejected(site, &link).await;
    for index in 0..partition_count(&site.run, MQTT_TOPIC_NAME) {
        let end = leader_of(&site.run, (MQTT_TOPIC_NAME, index)).map(|leader| leader.offsets().end);
        let reported = link.partitions().find(|it| it.partition == index as u32);
        if end.is_none() || reported.map(|it| it.position) != end {
            return Err(failure(format!(
                "partition {index} ends at {end:?}, and has {reported:?}"
            )));
        }
    }
    Ok(())
}

async fn describe(centre: &Run) -> Result<Vec<SiteStatus>, Failure> {
    let shown = call(centre, &DescribeSites {}).await;
    shown.map_err(|error| Failure::liveness(VIEW, error.to_string()))
}

/// Cuts `site` off until the centre shows it as silent, with the commands that wait for it.
async fn check_silence(centre: &Rc<Run>, site: &Site) -> Result<(), Failure> {
    let (direction, node, lasts) = (Direction::Both, None, Duration::ZERO);
    let cut = LinkStep::Cut {
        direction,
        node,
        lasts,
    };
    steps::set_between(&site.run, centre, cut, true);
    let names = [0, 1, 0].map(|it| format!("cmd/{}/{it}", site.user));
    clients::publish_each(centre, centre, &names).await?;
    let cluster_id = metadata_of(&site.run).cluster_id().to_string();
    retry(centre, CATCH_UP_LIMIT, async || {
        crate::exec::sleep(Duration::from_secs(5)).await;
        let shown = describe(centre).await?;
        let is_right = |it: &SiteStatus| {
            if it.site.report.cluster_id == cluster_id {
                it.state() == "silent" && it.commands.is_some_and(|backlog| backlog.count == 3)
            } else {
                it.state() == "running"
            }
        };
        let reports = centre
            .cluster
            .nodes()
            .iter()
            .filter_map(|node| node.health());
        let has_alert = reports
            .flat_map(|it| it.reasons)
            .any(|it| &*it.code == "site_silent");
        if has_alert && shown.iter().all(is_right) {
            Ok(())
        } else {
            Err(Failure::liveness(
                VIEW,
                format!("health warns: {has_alert}; it shows {shown:?}"),
            ))
        }
    })
    .await?;
    centre.marks.add("workload.site-silent");
    steps::set_between(&site.run, centre, cut, false);
    Ok(())
}

async fn read(centre: &Rc<Run>) -> Result<Vec<Stored>, Failure> {
    let mut stored = Vec::new();
    for topic in [MQTT_TOPIC_NAME, "plant", "commands"] {
        for index in 0..partition_count(centre, topic) {
            let records = consume(centre, (topic, index)).await?.records;
            stored.extend(records.into_iter().map(|record| {
                Stored {
                    name: String::from_utf8_lossy(&record.key.unwrap_or_default()).into_owned(),
                    number: number_of(&record.value.unwrap_or_default()),
                    place: (topic.to_owned(), index),
                    is_pushed: record
                        .headers
                        .iter()
                        .any(|(name, _)| name == "highwater.origin"),
                }
            }));
        }
    }
    Ok(stored)
}

/// Checks the messages after the number `last_moved`.
fn check_placement(stored: &[Stored], last_moved: u64) -> Result<(), Failure> {
    let recent = || stored.iter().filter(|it| it.number > last_moved);
    let places = BTreeMap::from_iter(
        recent()
            .filter(|it| !it.is_pushed)
            .map(|it| (&it.name, &it.place)),
    );
    for Stored {
        name,
        number,
        place,
        ..
    } in recent()
    {
        if let Some(due) = places.get(name).filter(|due| **due != place) {
            let what = format!("message {number} of {name} is in {place:?} instead of {due:?}");
            return Err(Failure::safety(PLACEMENT, what));
        }
    }
    Ok(())
}

fn check_pushed(
    centre: &Run,
    site: &Site,
    stored: &[Stored],
    received: &Messages,
) -> Result<(), Failure> {
    let (names, mut counts) = (site.names(), BTreeMap::<u64, usize>::new());
    for Stored { name, number, .. } in stored.iter().filter(|it| it.is_pushed) {
        if name.starts_with("cmd/") || name == "all/centre" {
            let property = if name.ends_with("/forged") {
                RIGHTS
            } else {
                LOOPS
            };
            return Err(Failure::safety(
                property,
                format!("the centre got message {number} of {name}"),
            ));
        }
        *counts.entry(*number).or_default() += 1;
    }
    for (name, number, may_repeat) in messages_of(site).iter().filter(|it| names.contains(&it.0)) {
        let count = counts.get(number).copied().unwrap_or(0);
        if count == 0 || !received.get(name).is_some_and(|it| it.contains(number)) {
            let what = format!(
                "the centre's subscriber lacks message {number} of {name}; its logs have it {count} times"
            );
            return Err(Failure::safety(LOSS, what));
        }
        if count > 1
            && !centre
                .exemptions
                .excuses(Exemption::LinkFailedOver, *may_repeat)
        {
            return Err(Failure::safety(
                ONCE,
                format!("message {number} of {name} arrived {count} times"),
            ));
        }
    }
    let mut own = received.iter().filter(|(name, _)| names.contains(name));
    own.try_for_each(|(name, numbers)| check_order(ORDER, name, numbers))
}

/// The site must get what the centre has stored, also a message that the other site has pushed twice.
fn check_commands(
    centre: &Run,
    site: &Site,
    stored: &[Stored],
    received: &Messages,
) -> Result<(), Failure> {
    let (names, filters, forged) = (site.names(), site.down(), site.forged_name());
    let last_old = centre.state::<State>().last_old_number.get();
    let is_foreign = |name: &String| !names.contains(name) && *name != forged;
    // By name and number: how often it is due, and how often it has arrived.
    let mut counts = BTreeMap::<(&String, u64), (usize, usize)>::new();
    for Stored { name, number, .. } in stored.iter().filter(|it| it.number > last_old) {
        if is_foreign(name) && filters.iter().any(|filter| topic::matches(filter, name)) {
            counts.entry((name, *number)).or_default().0 += 1;
        }
    }
    let arrived = messages_of(site);
    for (name, number, _) in arrived.iter().filter(|it| is_foreign(&it.0)) {
        counts.entry((name, *number)).or_default().1 += 1;
        site.run.marks.add("workload.site-command-arrived");
    }
    for ((name, number), (due, count)) in counts {
        let delivered = received
            .get(name)
            .into_iter()
            .flatten()
            .filter(|it| **it == number)
            .count();
        let has_expired = name.ends_with(BRIEF) && count <= due && delivered <= due;
        if (count, delivered) != (due, due) && !has_expired {
            let what = format!(
                "message {number} of {name} is stored {count} times and was delivered {delivered} times, instead of {due}"
            );
            return Err(Failure::safety(COMMANDS, what));
        }
    }
    let mut commands = received.iter().filter(|(name, _)| is_foreign(name));
    commands.try_for_each(|(name, numbers)| check_order(COMMAND_ORDER, name, numbers))
}

/// Checks the first occurrence of each number.
fn check_order(property: &str, name: &str, numbers: &[u64]) -> Result<(), Failure> {
    let mut seen = BTreeSet::new();
    let firsts = numbers.iter().filter(|number| seen.insert(**number));
    if firsts.is_sorted() {
        return Ok(());
    }
    let what = format!("a subscriber of {name} got {numbers:?}");
    Err(Failure::safety(property, what))
}
