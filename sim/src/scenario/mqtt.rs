//! Parses the `[[client]]` tables of a scenario file that have `kind = "mqtt"`.

use std::time::Duration;

use highwater_protocol_mqtt::{QoS, Version};

use super::fields::Fields;
use super::steps::parse_target;
use crate::plan::{MqttClientPlan, MqttPlan, Plan, PublishPlan, SubscribePlan, TopicPlan};

/// Number of hubs on each broker.
const HUBS: u16 = 2;

/// Adds the clients of one table to `plan`.
pub(super) fn add_clients(plan: &mut Plan, client: &Fields<'_>) -> Result<(), String> {
    let version = match client.text("version")?.as_deref() {
        None => None,
        Some("3.1.1") => Some(Version::V311),
        Some("5") => Some(Version::V5),
        Some(other) => return Err(format!("version = {other:?}: expected 3.1.1 or 5")),
    };
    let node = client.text("node")?;
    let template = MqttClientPlan {
        client_id: String::new(),
        version,
        node: node.map(|text| parse_target(&text)).transpose()?,
        lifetime_max: client.time("lifetime")?,
        reconnect_max: (client.time("reconnect")?).unwrap_or(Duration::from_millis(200)),
        has_will: client.flag("will")?.unwrap_or(false),
        publish: client.table("publish")?.map(publish).transpose()?,
        subscribe: client.table("subscribe")?.map(subscribe).transpose()?,
    };
    let mqtt = plan.mqtt.get_or_insert_with(|| MqttPlan {
        topic: plan.topics[0].clone(),
        hubs: HUBS,
        clients: Vec::new(),
    });
    let client_id = client.text("client_id")?;
    for _ in 0..client.number("count")?.unwrap_or(1) {
        let unique = || format!("device{}", mqtt.clients.len());
        let client_id = client_id.clone().unwrap_or_else(unique);
        mqtt.clients.push(MqttClientPlan {
            client_id,
            ..template.clone()
        });
    }
    Ok(())
}

/// Applies the `mqtt` table to `plan`, and sets `mqtt.messages` to `topic`. Without a `topic`, it
/// takes the place of `t0`.
pub(super) fn configure(
    plan: &mut Plan,
    topic: Option<TopicPlan>,
    fields: Option<Fields<'_>>,
) -> Result<(), String> {
    let Some(mqtt) = &mut plan.mqtt else {
        return match (topic, fields) {
            (None, None) => Ok(()),
            _ => Err("the MQTT settings need a client of kind \"mqtt\"".to_owned()),
        };
    };
    mqtt.topic = match topic {
        Some(topic) => topic,
        None if plan.topics.len() == 1 => plan.topics.remove(0),
        None => return Err("with t1, MQTT clients need a [[topic]] named mqtt.messages".to_owned()),
    };
    let Some(fields) = fields else { return Ok(()) };
    if let Some(hubs) = fields.number_in("hubs", 1..=8)? {
        mqtt.hubs = hubs as u16;
    }
    fields.done()
}

fn publish(fields: Fields<'_>) -> Result<PublishPlan, String> {
    let qos = |level: u64| {
        let qos = u8::try_from(level).ok().and_then(QoS::from_level);
        qos.ok_or_else(|| format!("qos = {level}: expected 0, 1 or 2"))
    };
    let plan = PublishPlan {
        qos: fields.number("qos")?.map(qos).transpose()?,
        window: fields.number("window")?.unwrap_or(3).max(1),
        pause_max: fields.time("pause")?.unwrap_or(Duration::from_millis(100)),
        payload_max: fields.number("bytes")?.unwrap_or(100),
        retain_permille: 10 * fields.number("retain")?.unwrap_or(10).min(100) as u32,
    };
    fields.done().map(|()| plan)
}

fn subscribe(fields: Fields<'_>) -> Result<SubscribePlan, String> {
    let receive_max = fields.number("receive_max")?.unwrap_or(u64::MAX);
    let plan = SubscribePlan {
        to_all: fields.flag("all")?.unwrap_or(false),
        receive_max: receive_max.clamp(1, u16::MAX.into()) as u16,
        read_pause_max: fields.time("pause")?.unwrap_or_default(),
    };
    fields.done().map(|()| plan)
}
