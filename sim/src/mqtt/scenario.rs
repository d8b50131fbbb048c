//! Parses the `[[client]]` tables of a scenario file that have `kind = "mqtt"`.

use std::time::Duration;

use highwater_protocol_mqtt::{QoS, Version};

use crate::mqtt::bridge_plan::BridgePlan;
use crate::plan::{
    MqttClientPlan, MqttPlan, Plan, PublishPlan, SessionPlan, SharedSubscriptionPlan,
    SubscribePlan, TopicPlan,
};
use crate::scenario::fields::Fields;

/// Number of hubs on each broker.
const HUBS: u16 = 2;

/// Adds the clients of one table to `plan`.
pub(crate) fn add_clients(plan: &mut Plan, client: &Fields<'_>) -> Result<(), String> {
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
        node: node.map(TryInto::try_into).transpose()?,
        lifetime_max: client.time("lifetime")?,
        reconnect_max: (client.time("reconnect")?).unwrap_or(Duration::from_millis(200)),
        vanishes_after: client.time("vanishes")?,
        has_will: client.flag("will")?.unwrap_or(false),
        will_delay: seconds(client, "will_delay_s")?.unwrap_or_default(),
        session: client.table("session")?.map(session).transpose()?,
        publish: client.table("publish")?.map(publish).transpose()?,
        subscribe: client.table("subscribe")?.map(subscribe).transpose()?,
    };
    if template
        .subscribe
        .is_some_and(|it| it.replays && (version != Some(Version::V5) || it.share.is_some()))
    {
        return Err("replays need version = \"5\", and no group".to_owned());
    }
    let mqtt = plan.mqtt.get_or_insert_with(|| MqttPlan {
        topic: plan.topics[0].clone(),
        hubs: HUBS,
        routing_pause_max: None,
        drain_time_max: None,
        message_expiry_s: MqttPlan::LONG_MESSAGE_EXPIRY_S,
        clients: Vec::new(),
        bridge: None,
    });
    let client_id = client.text("client_id")?;
    for _ in 0..client.number("count")?.unwrap_or(1) {
        let unique = || format!("device{}", mqtt.clients.len());
        let client_id = client_id.clone().unwrap_or_else(unique);
        let mut rivals = mqtt.clients.iter().filter(|one| one.client_id == client_id);
        if rivals.any(|one| one.session.or(template.session).is_some()) {
            return Err(format!(
                "{client_id:?} has a session, so no other client may use that id"
            ));
        }
        mqtt.clients.push(MqttClientPlan {
            client_id,
            ..template.clone()
        });
    }
    Ok(())
}

/// Applies the `mqtt` table to `plan`, and sets `mqtt.messages` to `topic`. Without a `topic`, it
/// takes the place of `t0`.
pub(crate) fn configure(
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
    mqtt.routing_pause_max = fields.time("routing_changes")?;
    mqtt.drain_time_max = fields.time("drains")?;
    if let Some(hubs) = fields.number_in("hubs", 1..=8)? {
        mqtt.hubs = hubs as u16;
    }
    mqtt.bridge = fields.table("bridge")?.map(BridgePlan::parse).transpose()?;
    if let Some(expiry) = seconds(&fields, "message_expiry_s")? {
        mqtt.message_expiry_s = expiry.as_secs() as u32;
    }
    fields.done()
}

fn qos(level: u64) -> Result<QoS, String> {
    let qos = u8::try_from(level).ok().and_then(QoS::from_level);
    qos.ok_or_else(|| format!("qos = {level}: expected 0, 1 or 2"))
}

/// An interval that MQTT counts in seconds.
fn seconds(fields: &Fields<'_>, key: &'static str) -> Result<Option<Duration>, String> {
    Ok(fields
        .number_in(key, 0..=u64::from(u32::MAX) - 1)?
        .map(Duration::from_secs))
}

fn session(fields: Fields<'_>) -> Result<SessionPlan, String> {
    let plan = SessionPlan {
        expiry: seconds(&fields, "expiry_s")?,
        discard_permille: 10 * fields.number_in("discards", 0..=100)?.unwrap_or(0) as u32,
    };
    fields.done().map(|()| plan)
}

fn publish(fields: Fields<'_>) -> Result<PublishPlan, String> {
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
    let qos = qos(fields.number("group_qos")?.unwrap_or(1))?;
    let group = fields.number_in("group", 0..=2)?;
    let plan = SubscribePlan {
        share: group.map(|group| SharedSubscriptionPlan {
            group: group as usize,
            qos,
        }),
        to_all: fields.flag("all")?.unwrap_or(false),
        replays: fields.flag("replays")?.unwrap_or(false),
        receive_max: receive_max.clamp(1, u16::MAX.into()) as u16,
        read_pause_max: fields.time("pause")?.unwrap_or_default(),
    };
    fields.done().map(|()| plan)
}
