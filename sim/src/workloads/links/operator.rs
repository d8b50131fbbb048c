//! The requests of `highwater link`.

use std::fmt::Debug;
use std::rc::Rc;
use std::time::Duration;

use highwater_protocol_admin::links::{
    AddLink, CompareLink, Comparison, DescribeLinks, LinkStatus, PartitionLinkStatus, RemoveLink,
    SkipLinkRecord, SkipLinkRecords,
};
use highwater_protocol_peer::Request;
use highwater_testbed::ClientError;
use highwater_types::{
    LinkDefinition, LinkDirection, LinkLogin, LinkSasl, NamePatterns, Offset, PullStop,
};

use super::pair::{LINK, Pair, ledger_of, metadata_of, persist};
use super::plan::{BATCH_BYTES_MAX, Login, USER};
use super::topics::{ORDERS, TABLE, key_of, partition_count, prefix_of};
use super::{groups, ledger, steps};
use crate::client::private_api;
use crate::cluster::process::{PORT, SASL_PORT};
use crate::exec;
use crate::history::{Failure, ReadRecord};
use crate::run::Run;

const NAME: &str = "operator";

/// Adds the links, and waits until each knows the other cluster, and a mirror has its first topic.
pub(super) async fn add_links(pair: &Pair) -> Result<(), Failure> {
    for run in pair.linking() {
        put_link(pair, run, 0).await?;
        let is_missing = || {
            let link = metadata_of(run).links().named(LINK).cloned();
            let is_identified = link.is_some_and(|link| link.remote_cluster_id.is_some());
            (!is_identified || partition_count(run, ORDERS) == 0).then_some(())
        };
        if exec::wait(Duration::from_secs(30), is_missing)
            .await
            .is_some()
        {
            let what = format!("the link has no cluster id, or {ORDERS} is not mirrored");
            return Err(Failure::liveness(
                "link startup: a link starts in the absence of faults",
                what,
            ));
        }
    }
    Ok(())
}

/// Adds or replaces the link of `run`. Each `version` has another codec and order of the addresses.
pub(super) async fn put_link(pair: &Pair, run: &Rc<Run>, version: u8) -> Result<(), Failure> {
    let request = AddLink {
        definition: definition(pair, run, version),
        replaces: true,
    };
    persist(run, NAME, async || call(run, &request).await).await?;
    run.log(NAME, format!("stored version {version} of the link"));
    Ok(())
}

pub(super) fn definition(pair: &Pair, run: &Rc<Run>, version: u8) -> LinkDefinition {
    let (plan, broker_count) = (&pair.plan, pair.opposite(run).plan.brokers);
    let port = plan.login.map_or(PORT, |_| SASL_PORT);
    let mut bootstrap =
        Vec::from_iter((1..=broker_count).map(|node| format!("10.0.0.{node}:{port}")));
    bootstrap.rotate_left(usize::from(version % broker_count));
    // A changed list makes the link connect again, also to a single broker.
    bootstrap.extend((version % 2 == 1).then(|| format!("10.0.0.9:{port}")));
    let direction = if plan.is_pull() {
        LinkDirection::Pull {
            groups: NamePatterns::parse(&format!("*,!{}", groups::PRIVATE)),
            follows_settings: plan.follows_settings,
            follows_deletions: plan.follows_deletions,
        }
    } else {
        LinkDirection::Push {
            prefix: prefix_of(pair, run).to_owned(),
            codec: (plan.codec + version) % 5,
            drops_oldest: false,
            down: Vec::new(),
        }
    };
    let sasl = plan.login.map(|login| LinkSasl {
        mechanism: if login == Login::Plain {
            "PLAIN"
        } else {
            "SCRAM-SHA-256"
        }
        .to_owned(),
        user: USER.to_string(),
        password: USER.password(0).as_str().into(),
        oauth: None,
    });
    let topics = if plan.all_topics {
        "*,!t0,mqtt.*"
    } else {
        "orders,short,ta*,late*,t1*,mqtt.*"
    };
    LinkDefinition {
        name: LINK.to_owned(),
        bootstrap,
        topics: NamePatterns::parse(topics),
        direction,
        bytes_per_s_max: plan.rate,
        login: LinkLogin { tls: None, sasl },
    }
}

pub(super) async fn remove_link(run: &Rc<Run>) -> Result<(), Failure> {
    persist(run, NAME, async || {
        match metadata_of(run).links().named(LINK) {
            Some(_) => {
                call(
                    run,
                    &RemoveLink {
                        name: LINK.to_owned(),
                    },
                )
                .await
            }
            None => Ok(()),
        }
    })
    .await
}

pub(super) async fn status(run: &Run) -> Result<LinkStatus, ClientError> {
    let request = DescribeLinks {
        name: Some(LINK.to_owned()),
    };
    call(run, &request)
        .await?
        .pop()
        .ok_or(ClientError::NoLeader)
}

/// Follows the advice for a mirror that may lack tombstones. With the default options, the link itself
/// copies it again.
pub(super) async fn delete_outdated_table(pair: &Pair) -> Result<(), Failure> {
    let key = key_of(&pair.here, (TABLE, 0));
    let stop = key.and_then(|key| ledger_of(&pair.here).progress.get(&key)?.stop);
    if stop == Some(PullStop::MissedTombstones) && !pair.plan.follows_source_retention() {
        steps::delete_topic(&pair.here, TABLE).await?;
    }
    Ok(())
}

/// What `link status` and `link promote` show of the source.
pub(super) async fn compare(run: &Run) -> Result<Comparison, Failure> {
    let name = LINK.to_owned();
    let request = CompareLink { name };
    persist(run, NAME, async || call(run, &request).await).await
}

/// Skips each record that the link reports as rejected, during the faults.
pub(super) async fn skip_rejected_records(pair: Pair) -> Result<(), Failure> {
    while pair.is_active() {
        pair.sleep_until(exec::now() + Duration::from_secs(1)).await;
        if let Ok(status) = status(&pair.here).await {
            for partition in status.partitions() {
                skip(&pair, &pair.here, partition).await?;
            }
        }
    }
    Ok(())
}

/// The record at which a partition has stopped.
pub(super) fn rejected_offset(partition: &PartitionLinkStatus) -> Option<Offset> {
    partition.problem.as_ref()?.rejected_offset
}

pub(super) fn is_oversized(record: &ReadRecord) -> bool {
    record
        .value
        .as_ref()
        .is_some_and(|value| value.len() > BATCH_BYTES_MAX)
}

/// Tries once to skip the rejected record of `partition`, if it has one.
pub(super) async fn skip(
    pair: &Pair,
    run: &Run,
    partition: &PartitionLinkStatus,
) -> Result<(), Failure> {
    let Some(offset) = rejected_offset(partition) else {
        return Ok(());
    };
    let (topic, index) = (partition.topic.clone(), partition.partition);
    ledger::update(pair);
    let is_acceptable = key_of(run, (&topic, index as i32)).and_then(|key| {
        Some(!is_oversized(
            &ledger_of(run)
                .logs
                .get(&key)?
                .entries
                .get(&offset.wire())?
                .record,
        ))
    });
    if is_acceptable == Some(true) && !pair.plan.garbles() {
        let message = partition
            .problem
            .as_ref()
            .map_or("", |problem| &problem.message);
        let what = format!(
            "{topic}-{index} has stopped at the valid record at offset {offset}: {message}"
        );
        return Err(Failure::safety(
            "rejected records: a link stops only at a record that cannot be accepted",
            what,
        ));
    }
    run.log(NAME, format!("{topic}-{index}: skipping offset {offset}"));
    let request = SkipLinkRecord {
        name: LINK.to_owned(),
        topic,
        partition: index,
        offset,
    };
    let result = match run.plan.seed % 2 {
        0 => call(run, &request).await,
        _ => call(run, &SkipLinkRecords(request)).await,
    };
    if result.is_ok() {
        pair.mark("workload.link-record-skipped");
    }
    Ok(())
}

/// Sends `request` to one of the brokers, which changes with time.
pub(super) async fn call<R: Request + Debug>(
    run: &Run,
    request: &R,
) -> Result<R::Response, ClientError> {
    let node = 1 + (exec::now().as_micros() % u128::from(run.plan.brokers)) as u8;
    let response = private_api::call(run, node, request)
        .await
        .ok_or(ClientError::TimedOut)?;
    response.map_err(|rejection| {
        run.log(NAME, format!("broker {node}: {rejection}"));
        ClientError::NoLeader
    })
}
