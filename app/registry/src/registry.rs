//! The handle through which other threads call the registry.

use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use futures_channel::{mpsc, oneshot};
use futures_util::StreamExt;
use highwater_broker::Security;
use highwater_metadata::MetadataState;
use highwater_metadata::acl::Identity;
use highwater_protocol_admin::CallRegistry;
use highwater_protocol_peer::PeerRejection;
use highwater_runtime::task::LocalBoxFuture;
use highwater_schema::{Lookup, LookupError};
use highwater_server::Server;

use crate::api::{self, Reply};
use crate::error::Error;
use crate::rights::AclRights;
use crate::service::Service;
use crate::state::State;
use crate::{error_body, mirrors};

/// The changes that a listener allows a client, whatever the ACLs say.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Changes {
    /// It may only read.
    None,
    /// It may register schemas.
    Registrations,
    /// It may also delete them, and change settings.
    All,
}

/// A request of the REST API.
pub struct Request {
    /// Its user.
    pub who: Identity,
    /// What its listener allows.
    pub allows: Changes,
    /// The method, the target and the body.
    pub call: CallRegistry,
}

/// The response to a [`Request`].
#[derive(Debug)]
pub struct Response {
    /// The HTTP status.
    pub status: u16,
    /// JSON, or the text of a schema.
    pub body: Bytes,
}

impl From<Error> for Response {
    fn from(error: Error) -> Self {
        Self {
            status: error.code.status(),
            body: error_body(error.code as u16, &error.message).into(),
        }
    }
}

enum Job {
    Call(Request, oneshot::Sender<Response>),
    Snapshot(Identity, oneshot::Sender<Snapshot>),
}

/// Calls a broker's registry from any thread. Each connection waits for its response, which bounds the queue.
#[derive(Clone)]
pub struct Registry(mpsc::UnboundedSender<Job>);

impl Registry {
    /// Starts the registry of `server` on the calling thread, which should serve no clients, and offers it
    /// on the Kafka listeners. It reads the topic at the first request.
    #[must_use]
    pub fn start(server: &Server) -> Self {
        let (sender, mut jobs) = mpsc::unbounded();
        let service = Rc::new(Service::new(server));
        let runtime = server.broker().runtime().clone();
        server.broker().runtime().spawn("registry", async move {
            while let Some(job) = jobs.next().await {
                let service = Rc::clone(&service);
                runtime.spawn("registry-request", async move {
                    match job {
                        Job::Call(request, to) => drop(to.send(service.call(&request).await)),
                        Job::Snapshot(who, to) => drop(to.send(service.snapshot(who, false).await)),
                    }
                });
            }
        });
        let registry = Self(sender);
        let own = registry.clone();
        server.set_registry(Box::new(move |who, call| -> LocalBoxFuture<'static, _> {
            let response = own.call(Request {
                who,
                allows: Changes::All,
                call,
            });
            let stopping = || PeerRejection::unavailable("the broker is stopping");
            Box::pin(async move {
                let response = response.await.ok_or_else(stopping)?;
                Ok((response.status, response.body))
            })
        }));
        registry
    }

    /// Runs `request` to its end, also if the future is dropped. Yields `None` if the broker stops.
    pub fn call(&self, request: Request) -> impl Future<Output = Option<Response>> + Send + use<> {
        let (sender, response) = oneshot::channel();
        let _ = self.0.unbounded_send(Job::Call(request, sender));
        async { response.await.ok() }
    }

    /// The schemas that `who` may read; `None` if the broker stops.
    pub async fn snapshot(&self, who: Identity) -> Option<Snapshot> {
        let (sender, snapshot) = oneshot::channel();
        self.0.unbounded_send(Job::Snapshot(who, sender)).ok()?;
        snapshot.await.ok()
    }
}

/// The schemas at one moment, for a decoder that must not wait. It has no birth messages.
pub struct Snapshot {
    pub(crate) state: Arc<State>,
    /// Why the state may be old.
    pub(crate) failure: Option<Error>,
    pub(crate) metadata: Arc<MetadataState>,
    pub(crate) security: Arc<Security>,
    pub(crate) who: Identity,
}

impl Snapshot {
    /// Decides a request of the REST API, or of a decoder.
    pub(crate) fn handle(&self, method: &str, target: &str, body: &[u8]) -> Result<Reply, Error> {
        let rights = AclRights::new(&self.security, &self.who);
        mirrors::check(&self.metadata, &self.state, target)
            .unwrap_or_else(|| api::handle(&self.state, &rights, (method, target), body))
    }
}

impl Lookup for Snapshot {
    fn get(&mut self, path: &str) -> Result<Vec<u8>, LookupError> {
        match (self.handle("GET", path, &[]), &self.failure) {
            (Ok(reply), _) => Ok(reply.body),
            (Err(_), Some(failure)) => Err(LookupError::Unavailable(failure.message.clone())),
            (Err(error), None) => Err(LookupError::Unusable(error.message)),
        }
    }

    fn last_message(&mut self, _: &str, _: i64) -> Result<Option<(i64, Vec<u8>)>, LookupError> {
        Ok(None)
    }
}
