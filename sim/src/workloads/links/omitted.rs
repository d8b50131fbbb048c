//! State at the source of a pull link that the link does not copy, and must therefore report.

use bytes::BytesMut;
use highwater_metadata::MetadataState;
use highwater_protocol_mqtt::{Packet, Property, QoS, Version};
use highwater_testbed::ClientError;
use highwater_types::StateKind;
use kafka_protocol::messages::AlterClientQuotasRequest;
use kafka_protocol::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};

use super::operator;
use super::pair::{Pair, metadata_of, persist};
use super::plan::USER;
use crate::client::direct::DirectClient;
use crate::client::mqtt::{ConnectRequest, MqttSocket};
use crate::client::wire;
use crate::cluster::process::MQTT_PORT;
use crate::history::Failure;

/// The id of a client with a quota, or with a stored session. It sends nothing else.
const CLIENT: &str = "sleeper";

/// Whether the source has a quota, and with MQTT a stored session.
fn has_extras(pair: &Pair) -> bool {
    !pair.here.plan.seed.is_multiple_of(3)
}

/// Creates that state.
pub(super) async fn create(pair: &Pair) -> Result<(), Failure> {
    let source = &pair.other;
    if !has_extras(pair) {
        return Ok(());
    }
    let entity = EntityData::default()
        .with_entity_type(wire::text("client-id"))
        .with_entity_name(Some(wire::text(CLIENT)));
    let rate = OpData::default().with_key(wire::text("producer_byte_rate"));
    let entry = EntryData::default()
        .with_entity(vec![entity])
        .with_ops(vec![rate.with_value(1e6)]);
    let request = AlterClientQuotasRequest::default().with_entries(vec![entry]);
    let mut client = DirectClient::new(source, "admin");
    persist(source, "admin", async || {
        let response = client.route.call_any(1, &request).await?;
        client.succeeded(wire::only("AlterClientQuotas", &response.entries)?.error_code)
    })
    .await?;
    if pair.plan.mqtt {
        persist(source, CLIENT, async || store_session(pair).await).await?;
    }
    Ok(())
}

async fn store_session(pair: &Pair) -> Result<(), ClientError> {
    let mut socket = MqttSocket::open(&pair.other, 1, MQTT_PORT, Version::V5).await?;
    let mut properties = BytesMut::new();
    Property::SessionExpiryInterval(u32::MAX).encode(&mut properties);
    socket.connect(ConnectRequest {
        client_id: CLIENT,
        properties: &properties,
        ..ConnectRequest::default()
    });
    socket.subscribe(1, "commands", QoS::AtMostOnce);
    socket.receive().await?;
    match socket.receive().await?.decode()? {
        Packet::SubAck(_) => Ok(()),
        _ => Err(ClientError::Closed),
    }
}

/// Checks that the operator is shown `kind` if, and only if, the source has some that the mirror lacks.
pub(super) async fn check(pair: &Pair, kind: StateKind) -> Result<(), Failure> {
    let known = pair.state().comparison.borrow().clone();
    let comparison = match known {
        Some(comparison) => comparison,
        None => operator::compare(&pair.here).await?,
    };
    let shown = comparison
        .missing
        .iter()
        .find(|it| it.kind == kind)
        .cloned();
    pair.state().comparison.replace(Some(comparison));
    let [source, mirror] = [&pair.other, &pair.here].map(|run| count(&metadata_of(run), kind));
    let is_missing = match kind {
        // The publisher's session is listed while it is connected.
        StateKind::Sessions if pair.plan.mqtt && !has_extras(pair) => return Ok(()),
        StateKind::Sessions => pair.plan.mqtt,
        _ => source > mirror,
    };
    let what = match shown {
        None if is_missing => format!("the mirror lacks {}, but none is shown", kind.name()),
        Some(omission) if !is_missing => format!("nothing is missing, but it shows {omission}"),
        _ => return Ok(()),
    };
    let property = "mirror comparison: it shows exactly the kinds of state that are left out";
    Err(Failure::safety(property, what))
}

/// How many of `kind` the metadata has. The link's own user is not needed in the mirror.
fn count(state: &MetadataState, kind: StateKind) -> usize {
    let users = state.users().into_iter().flat_map(|users| users.names());
    match kind {
        StateKind::Users => users.filter(|name| name.to_string() != USER.name()).count(),
        StateKind::Acls => state.acls().iter().count(),
        StateKind::Quotas => state.quotas().iter().count(),
        _ => 0,
    }
}
