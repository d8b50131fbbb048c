//! Runs requests: catches up with the topic, lets the API decide, and appends its records.

use std::sync::Arc;
use std::time::Duration;

use highwater_broker::audit::{self, Outcome};
use highwater_metadata::acl::{CLUSTER_NAME, Identity};
use highwater_protocol_admin::CallRegistry;
use highwater_runtime::task::{Permit, Semaphore};
use highwater_runtime::{Runtime, interval};
use highwater_server::Server;
use highwater_server::admin::AdminRequests;
use highwater_server::cluster_view::ClusterView;
use highwater_types::{BrokerId, SCHEMAS_TOPIC};

use crate::api::{Change, Reply};
use crate::error::{Code, Result};
use crate::topic::{Topic, outcome_unknown, unavailable};
use crate::{Request, Response, Snapshot};

/// How long a request is retried, as during a failover. Clients give up after 30 seconds or more.
const RETRY_TIMEOUT: Duration = Duration::from_secs(8);

/// The protocol type of the group in which Confluent's registry and Karapace elect their writer.
const REGISTRY_PROTOCOL: &str = "sr";

/// The registry of one broker. It belongs to one thread.
pub(crate) struct Service {
    server: Server,
    topic: Topic,
    cluster: ClusterView,
    others: AdminRequests,
    /// Changes take turns, so that they do not overtake each other.
    writing: Semaphore,
}

impl Service {
    pub(crate) fn new(server: &Server) -> Self {
        Self {
            topic: Topic::new(server.broker()),
            cluster: server.cluster_view(),
            others: AdminRequests::new(server),
            writing: Semaphore::new(1),
            server: server.clone(),
        }
    }

    fn runtime(&self) -> &Runtime {
        self.server.broker().runtime()
    }

    pub(crate) async fn call(&self, request: &Request) -> Response {
        let (deadline, mut turn) = (self.runtime().mono() + RETRY_TIMEOUT, None);
        loop {
            let error = match self.attempt(request, &mut turn).await {
                Ok(response) => return response,
                Err(error) => error,
            };
            // Only a registration has the same response when it is repeated.
            let may_repeat = error.code == Code::Unavailable
                || error.code == Code::OutcomeUnknown && request.call.method == "POST";
            if !may_repeat || self.runtime().mono() >= deadline {
                return error.into();
            }
            self.runtime().sleep(interval::RETRY).await;
        }
    }

    /// A snapshot that has all schemas of the records that were committed before this call, if possible.
    pub(crate) async fn snapshot(&self, who: Identity, needs_index: bool) -> Snapshot {
        let failure = self.topic.catch_up(needs_index).await.err();
        Snapshot {
            state: self.topic.state(),
            failure,
            metadata: self.server.broker().metadata().state(),
            security: Arc::clone(self.server.security()),
            who,
        }
    }

    async fn attempt(&self, request: &Request, turn: &mut Option<Permit>) -> Result<Response> {
        let mut reply = self.decide(request).await?;
        if let Some(change) = &reply.change {
            change.needs.require(request.allows)?;
            self.topic.check_writable(change.added_len)?;
            // One queue for the whole cluster keeps a busy broker from overtaking the others for ever.
            if !request.call.is_forwarded
                && let Some(leader) = self.topic.remote_leader()
            {
                turn.take();
                return self.forward(leader, request).await;
            }
            let position = self.topic.position();
            if turn.is_none() {
                *turn = Some(self.writing.acquire_for(request.who.owner()).await);
            }
            self.check_sole_writer().await?;
            if position.is_none() {
                self.topic.create().await;
            }
            self.topic.catch_up(false).await?;
            if self.topic.position() != position {
                reply = self.decide(request).await?;
            }
            if let Some(change) = &reply.change {
                self.topic.check_writable(change.added_len)?;
                // Nothing was awaited since the state was found to be that of the decision.
                let at = self.topic.position();
                let at = at.ok_or_else(|| self.topic.creation_error())?;
                let appended = self.topic.append(at, &change.records).await;
                self.audit(&request.who, change, &appended);
                appended?;
            }
        }
        Ok(Response {
            status: 200,
            body: reply.body.into(),
        })
    }

    /// The reply is by the state at [`Topic::position`], until the next await.
    async fn decide(&self, request: &Request) -> Result<Reply> {
        let (call, who) = (&request.call, request.who.clone());
        let snapshot = self.snapshot(who, call.method == "POST").await;
        let handle = || snapshot.handle(&call.method, &call.target, &call.body);
        match snapshot.failure.clone() {
            None => handle(),
            Some(error) if call.method == "GET" => {
                handle().ok().filter(|reply| reply.is_lasting).ok_or(error)
            }
            Some(error) => Err(error),
        }
    }

    async fn check_sole_writer(&self) -> Result<()> {
        let groups = self.cluster.active_groups(REGISTRY_PROTOCOL).await;
        match groups.ok_or_else(|| unavailable("a group coordinator does not respond"))?.first() {
            None => Ok(()),
            Some(group) => Err(Code::NotPermitted.because(format!(
                "This registry only reads, because another one may write to the topic {SCHEMAS_TOPIC}: the group {group} has \
                 members. Make the change there, or stop that registry."
            ))),
        }
    }

    async fn forward(&self, leader: BrokerId, request: &Request) -> Result<Response> {
        let call = CallRegistry {
            is_forwarded: true,
            ..request.call.clone()
        };
        match self.others.call(&request.who, leader, &call).await {
            Some(Ok((status, body))) => Ok(Response { status, body }),
            Some(Err(rejection)) => Err(unavailable(&rejection.to_string())),
            None => Err(outcome_unknown(&format!(
                "broker {} does not respond",
                leader.0
            ))),
        }
    }

    fn audit(&self, who: &Identity, change: &Change, appended: &Result<()>) {
        let outcome = match appended {
            Ok(()) => Outcome::Success,
            Err(error) if error.code == Code::Unavailable => return,
            Err(error) if error.code == Code::OutcomeUnknown => {
                Outcome::Unknown(error.message.clone())
            }
            Err(error) => Outcome::Failed(error.message.clone()),
        };
        let resource = match &change.subject {
            Some(subject) => ("subject", &**subject),
            None => ("cluster", CLUSTER_NAME),
        };
        let change = audit::Change {
            action: change.action,
            resource,
            details: &change.details,
            outcome,
        };
        self.server.security().audit().change(who, &change);
    }
}
