//! Writes a plan as a scenario document: the inverse of the parser.

use std::time::Duration;

use super::at;
use super::document::Document;
use crate::history::{MQTT_TOPIC, topic_name};
use crate::keys::Table;
use crate::plan::{Durability, Plan, TopicPlan};

impl Document {
    /// Describes `plan` with every key, so that [`Document::plan`] returns the same plan. The
    /// schedule and the planted bug are not part of a document.
    pub fn of(plan: &Plan) -> Self {
        let has_late = plan.steps.iter().any(|step| step.at >= plan.safety);
        let top = Table::new("")
            .time("safety", plan.safety)
            .text(
                "heal",
                if plan.minority_fails {
                    "majority"
                } else {
                    "all"
                },
            )
            .plain("late_faults", has_late);
        let mut tables = vec![top, cluster(plan)];
        tables.extend(plan.remote.map(|it| Table::new("[remote]").with(&it)));
        tables.push(Table::new("[upgrade]").with(&plan.upgrade));
        tables.push(settings(plan));
        tables.extend(further_topics(plan));
        tables.extend(plan.workloads.iter().flat_map(|(_, it)| it.write()));
        tables.extend(plan.steps.iter().map(at::write_step));
        tables.extend(
            plan.others
                .iter()
                .zip(OTHER_HEADERS)
                .flat_map(other_cluster),
        );
        let limit = plan.unavailability_max;
        tables.push(Table::new("[expect]").optional("max_unavailable", limit, Table::time));
        Self { tables }
    }
}

const OTHER_HEADERS: [[&str; 4]; 2] = [
    [
        "[other.cluster]",
        "[other.settings]",
        "[[other.topic]]",
        "[[other.at]]",
    ],
    [
        "[third.cluster]",
        "[third.settings]",
        "[[third.topic]]",
        "[[third.at]]",
    ],
];

fn other_cluster((plan, headers): (&Plan, [&'static str; 4])) -> Vec<Table> {
    let under = |header| move |table| Table { header, ..table };
    let mut tables = vec![
        under(headers[0])(cluster(plan)),
        under(headers[1])(settings(plan)),
    ];
    tables.extend(further_topics(plan).into_iter().map(under(headers[2])));
    tables.extend(plan.steps.iter().map(at::write_step).map(under(headers[3])));
    tables
}

fn settings(plan: &Plan) -> Table {
    let settings = plan.settings.iter();
    settings.fold(Table::new("[settings]"), |table, (key, value)| {
        table.text(key, value)
    })
}

fn cluster(plan: &Plan) -> Table {
    let first = plan.topics.first().or(plan.mqtt_topic.as_ref());
    let table = Table::new("[cluster]").plain("brokers", plan.brokers);
    let offsets: Vec<i64> = plan.clocks.iter().map(|clock| clock.offset_ms).collect();
    let drifts: Vec<i64> = plan.clocks.iter().map(|clock| clock.drift_ppm).collect();
    topic(table, first.expect("a plan has t0 or mqtt.messages"))
        .with(plan)
        .plain("clock_offsets_ms", toml::Value::from(offsets))
        .plain("clock_drifts_ppm", toml::Value::from(drifts))
}

fn topic(table: Table, topic: &TopicPlan) -> Table {
    let durability = match topic.durability {
        Durability::Fsync => "fsync",
        Durability::Replicated => "replicated",
    };
    let retention = topic.retention_ms.map(Duration::from_millis);
    let table = table
        .plain("partitions", topic.partitions)
        .plain("replicas", topic.replicas)
        .plain("min_isr", topic.min_in_sync)
        .plain("unclean", topic.unclean)
        .text("durability", durability)
        .plain("segment_bytes", topic.segment_bytes)
        .optional("retention", retention, Table::time)
        .optional("retention_bytes", topic.retention_bytes, Table::plain)
        .plain("delete_records", topic.deletes_records);
    let Some(compaction) = topic.compaction else {
        return table;
    };
    table
        .text("cleanup", "compact")
        .time("delete_retention", compaction.delete_retention)
        .time("compaction_lag", compaction.lag_min)
        .plain("dirty_percent", compaction.dirty_percent)
}

/// The topics other than the one in `cluster`.
fn further_topics(plan: &Plan) -> Vec<Table> {
    let table = || Table::new("[[topic]]");
    let mqtt = plan.mqtt_topic.iter().map(|it| (MQTT_TOPIC, it));
    let named = (0..).zip(&plan.topics).chain(mqtt).skip(1);
    let named = named.map(|(index, one)| topic(table().text("name", topic_name(index)), one));
    let keyed = plan.keyed_topics.iter();
    let keyed = keyed.map(|(index, one)| topic(table().plain("mqtt", *index == MQTT_TOPIC), one));
    named.chain(keyed).collect()
}
