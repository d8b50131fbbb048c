//! One tenant fills `mqtt.max.retained.bytes` before the faults, and must still hold it afterwards.

use std::rc::Rc;

use highwater_protocol_mqtt::{QoS, ReasonCode, Version};
use highwater_sim_runtime::stream;
use highwater_testbed::ClientError;

use super::login::Login;
use super::mqtt_connection::{ConnectOptions, MqttConnection};
use super::users::User;
use crate::exec;
use crate::workloads::security::check::Checker;

const PROPERTY: &str = "retained limit: only the largest holder's new names are rejected";
/// The limit allows this many small messages.
const MESSAGE_COUNT: usize = 8;

pub(super) fn setting() -> (&'static str, String) {
    ("mqtt.max.retained.bytes", (MESSAGE_COUNT << 10).to_string())
}

/// Sets Bob's messages. Returns `false` if the caller must retry.
pub(super) async fn fill(checker: &Rc<Checker>) -> Result<bool, ClientError> {
    for name in 0..MESSAGE_COUNT {
        if !expect(checker, 1, (User::Bob, name), ReasonCode::SUCCESS).await? {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Checks the decisions of the broker `node`. Returns `false` if the caller must retry.
pub(super) async fn check(checker: &Rc<Checker>, node: u8) -> Result<bool, ClientError> {
    Ok(expect(
        checker,
        node,
        (User::Bob, MESSAGE_COUNT),
        ReasonCode::QUOTA_EXCEEDED,
    )
    .await?
        && expect(checker, node, (User::Bob, 0), ReasonCode::SUCCESS).await?
        && expect(checker, node, (User::Ann, 0), ReasonCode::SUCCESS).await?)
}

/// Publishes a retained message. Returns whether the broker has applied the limit to it.
async fn expect(
    checker: &Rc<Checker>,
    node: u8,
    (user, name): (User, usize),
    expected: ReasonCode,
) -> Result<bool, ClientError> {
    let (began, client_id) = (exec::now(), &format!("retainer-{user}"));
    let rng = &mut stream(checker.run.plan.seed, &format!("{client_id}.{began:?}"));
    let mut connection = MqttConnection::open(checker, user, client_id, node, Version::V5).await?;
    let options = ConnectOptions {
        client_id,
        clean_start: true,
        will: None,
    };
    let login = Login::new(checker, rng, node, user, false);
    if connection.connect(options, login).await?.0 != ReasonCode::SUCCESS {
        return Ok(false);
    }
    let name = format!("$tenants/{user}/{name}");
    connection.publish(&name, QoS::AtLeastOnce, true);
    connection.await_responses().await?;
    let reason = connection
        .last_puback
        .filter(|it| *it != ReasonCode::NOT_AUTHORIZED);
    if let Some(reason) = reason.filter(|it| *it != expected) {
        checker.fail(
            PROPERTY,
            format!("{name} got {reason} from broker {node}"),
            began,
        );
    }
    Ok(reason.is_some())
}
