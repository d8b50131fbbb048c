//! Requests that front ends make to the controller: new topics and producer ids.

use std::sync::Arc;
use std::time::Duration;

use highwater_metadata::NewTopic;
use highwater_protocol_peer::{self as peer, AllocateProducerIds, CreateTopics, PeerRejection};
use highwater_runtime::task::{LocalBoxFuture, select_biased};
use highwater_runtime::{interval, warn};
use highwater_types::{Principal, ProducerId};

use crate::Broker;

/// Timeout for creating topics.
const CREATE_TIMEOUT: Duration = Duration::from_secs(30);

/// Timeout for allocating a block of producer ids.
const ALLOCATE_TIMEOUT: Duration = Duration::from_secs(5);

/// Why no producer id was allocated. Retry later.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProducerIdError {
    /// The disk of a single-node broker failed or is full.
    #[error("the metadata cannot be written")]
    Storage,
    /// There is no controller, or it has no majority.
    #[error("the controller is not available")]
    NoController,
}

/// Creates `topics`, which have no manual assignment, and waits until the brokers serve them.
/// Errors are only logged: the caller checks the metadata for the result.
///
/// Never waits for the election of a controller. The caller's request, such as Metadata, is mostly
/// about something else, and blocks the later requests of its connection.
pub fn create_topics<'a>(
    broker: &'a Arc<Broker>,
    topics: &'a [NewTopic],
) -> LocalBoxFuture<'a, ()> {
    Box::pin(async move {
        let controller = broker.live_controller();
        let lost = async {
            while broker.is_alone()
                || controller.is_some() && broker.live_controller() == controller
            {
                broker.runtime().sleep(interval::POLL).await;
            }
        };
        select_biased(lost, Box::pin(request_topics(broker, topics))).await;
    })
}

/// The missing topics that the broker needs and has recently failed to create, each with the cause.
pub fn rejected_topics(broker: &Broker) -> Vec<(String, String)> {
    broker
        .ctx
        .rejected_topics
        .current(broker.runtime(), &broker.metadata().state())
}

async fn request_topics(broker: &Arc<Broker>, wanted: &[NewTopic]) {
    let topics = wanted.iter().map(|topic| peer::NewTopic {
        name: topic.name.clone(),
        partitions: topic.partitions.try_into().ok(),
        replication: topic.replication.try_into().ok(),
        configs: topic.configs.clone(),
        creator: (topic.creator.as_ref()).and_then(|creator| Some(creator.user_name()?.to_owned())),
    });
    let count = topics.len();
    let reply = if broker.is_alone() || broker.metadata().is_controller() {
        Ok(broker
            .controller
            .handle_create_topics(topics.collect())
            .await)
    } else {
        let call = CreateTopics(topics.collect());
        let reply = broker.call_controller(call, CREATE_TIMEOUT).await;
        broker.publish_metadata().await;
        reply
    };
    let why = match reply {
        Ok(Err(PeerRejection::Unavailable(why))) => why,
        Ok(Err(PeerRejection::Impossible(why))) => {
            let state = broker.metadata().state();
            return broker
                .ctx
                .rejected_topics
                .record(broker.runtime(), &state, wanted, &why);
        }
        Ok(_) => return,
        Err(error) => error.to_string(),
    };
    warn!(broker.runtime(), "cannot create {count} topics: {why}");
}

/// Returns an unused producer id for the broker's own batches. No Kafka request can use it.
///
/// # Errors
/// [`ProducerIdError`].
pub fn next_producer_id(
    broker: &Arc<Broker>,
) -> LocalBoxFuture<'_, Result<ProducerId, ProducerIdError>> {
    Box::pin(async move { Ok(next_serial(broker).await?.reserved()) })
}

/// Returns an unused producer id for a client of `owner`.
///
/// # Errors
/// [`ProducerIdError`].
pub async fn next_producer_id_of(
    broker: &Arc<Broker>,
    owner: &Principal,
) -> Result<ProducerId, ProducerIdError> {
    Ok(next_serial(broker).await?.owned_by(owner))
}

/// Gets a new block from the controller if this broker's is used up.
async fn next_serial(broker: &Arc<Broker>) -> Result<ProducerId, ProducerIdError> {
    if let Some(id) = broker.metadata().take_producer_id() {
        return Ok(id);
    }
    let (first, end) = if broker.is_alone() {
        let block = Box::pin(broker.metadata().allocate_local_producer_ids()).await;
        block.map_err(|_| ProducerIdError::Storage)?
    } else {
        let call = broker.call_controller(AllocateProducerIds {}, ALLOCATE_TIMEOUT);
        let block = call.await.ok().and_then(Result::ok);
        block.ok_or(ProducerIdError::NoController)?
    };
    broker.metadata().set_producer_id_block(first + 1, end);
    Ok(ProducerId(first))
}
