//! Passes the requests for the history and the schema registry from the Kafka listener to their handlers.

use std::sync::OnceLock;

use highwater_broker::access::BrowseError;
use highwater_frontend_kafka::UserRequests;
use highwater_metadata::acl::Identity;
use highwater_protocol_admin::CallRegistry;
use highwater_protocol_admin::history::{PlanHistory, ReadHistory, Refusal};
use highwater_protocol_peer::{AnyResponse, EncodedRequest, PeerRejection, Request, Response};
use highwater_runtime::task::LocalBoxFuture;

use crate::history::History;

/// Handles a request for the schema registry, which is outside the engine. Any core may call it.
pub type RegistryHandler = Box<
    dyn Fn(Identity, CallRegistry) -> LocalBoxFuture<'static, Response<CallRegistry>> + Send + Sync,
>;

pub(crate) struct UserHandlers {
    pub(crate) history: History,
    pub(crate) registry: OnceLock<RegistryHandler>,
}

impl UserRequests for UserHandlers {
    fn handle<'a>(
        &'a self,
        who: &'a Identity,
        request: EncodedRequest,
    ) -> LocalBoxFuture<'a, AnyResponse> {
        Box::pin(async move {
            Ok(match request.key {
                PlanHistory::KEY => {
                    let PlanHistory(query) = request.decode()?;
                    Box::new(refuse(self.history.plan(who, &query).await)?) as _
                }
                ReadHistory::KEY => {
                    Box::new(refuse(self.history.read(who, &request.decode()?).await)?) as _
                }
                _ => {
                    let missing =
                        || PeerRejection::unavailable("the schema registry has not started");
                    let registry = self.registry.get().ok_or_else(missing)?;
                    Box::new(registry(who.clone(), request.decode()?).await?) as _
                }
            })
        })
    }
}

/// Separates the errors that a client retries from those that it reports.
fn refuse<T>(result: Result<T, BrowseError>) -> Result<Result<T, Refusal>, PeerRejection> {
    match result {
        Ok(value) => Ok(Ok(value)),
        Err(BrowseError::Invalid(why)) => Ok(Err(Refusal::Invalid(why))),
        Err(BrowseError::Denied(why)) => Ok(Err(Refusal::Denied(why))),
        Err(BrowseError::NotFound(why)) => Ok(Err(Refusal::NotFound(why))),
        Err(error) => Err(PeerRejection::unavailable(error)),
    }
}
