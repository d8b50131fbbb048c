//! Says for how long a volume still has room for the records that wait for push links and bridges.

use std::collections::BTreeSet;

use highwater_broker::Broker;
use highwater_protocol_admin::health::Detail;
use highwater_types::BrokerId;

use super::facts::DETAILS_MAX;
use super::{Report, Status};
use crate::peer::BacklogHealth;

/// `None` if the push links and bridges keep up with the replicas of `broker`.
pub(super) fn local_health(broker: &Broker) -> Option<BacklogHealth> {
    let (backlog, catalog) = (broker.link_backlog(), broker.catalog());
    let holds_writers_back = !backlog.held_back.is_empty();
    let keys = if holds_writers_back {
        &backlog.held_back
    } else {
        &backlog.lagging
    };
    let topics = keys.iter().filter_map(|key| catalog.with_id(key.topic));
    let names = BTreeSet::from_iter(topics.map(|topic| topic.name.to_string()));
    (!names.is_empty()).then(|| BacklogHealth {
        bytes: backlog.bytes,
        topics: names.into_iter().take(DETAILS_MAX).collect(),
        seconds_left: backlog.time_left.map(|left| left.as_secs()),
        holds_writers_back,
    })
}

pub(super) fn assess(id: BrokerId, backlog: &BacklogHealth, report: &mut Report) {
    let waiting = format!(
        "Broker {id} keeps {} MiB of its logs, from the oldest record on that waits for a push link or a bridge.",
        backlog.bytes.div_ceil(1 << 20)
    );
    let remedy = "`highwater link status` or `highwater bridge list` shows the cause. To delete the \
                  oldest records instead, give the link --drop-oldest, or the bridge drop.oldest=true.";
    let reason = match backlog.seconds_left {
        _ if backlog.holds_writers_back => {
            let state =
                "The rest of its volume is for the other topics, so writers to these topics wait.";
            let message = format!("{waiting} {state} {remedy}");
            report.add(Status::Degraded, "link_holds_writers", message)
        }
        Some(seconds) => {
            let left = time_text(seconds);
            let state =
                format!("At the current rate, writers to these topics must wait in {left}.");
            let message = format!("{waiting} {state} {remedy}");
            report.add(Status::Warning, "link_backlog", message)
        }
        None => return,
    };
    reason.set_brokers(&[id]);
    reason
        .details
        .extend(backlog.topics.iter().map(|topic| Detail {
            topic: Some(topic.clone()),
            text: topic.clone(),
        }));
}

/// An estimate, rounded down.
fn time_text(seconds: u64) -> String {
    match seconds / 60 {
        0..2 => "less than 2 minutes".to_owned(),
        minutes @ 2..120 => format!("about {minutes} minutes"),
        minutes @ 120..2_880 => format!("about {} hours", minutes / 60),
        minutes => format!("about {} days", minutes / 1_440),
    }
}
