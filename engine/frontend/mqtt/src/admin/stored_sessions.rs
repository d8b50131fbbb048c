//! Lists, describes and deletes the stored sessions of the whole cluster, from any broker.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use highwater_broker::access::Router;
use highwater_metadata::state::SESSIONS_TOPIC;
use highwater_protocol_admin::{self as admin, SessionDescription};
use highwater_protocol_peer::{Handlers, PeerRejection};
use highwater_runtime::info;
use highwater_runtime::task::timeout;
use highwater_types::{SessionInfo, SessionUser, TopicIdPartition};

use crate::frontend::MqttFrontend;
use crate::mapping::rules;
use crate::peer::ListStoredSessions;
use crate::store::backlog::with_backlogs;
use crate::store::{SessionHandle, describe, takeover};

/// How long one step of a request may take.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The backlogs of one request are counted for this long at most.
const COUNT_TIMEOUT: Duration = Duration::from_secs(5);

/// A session coordinator did not respond. Retry later.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct CoordinatorUnavailable;

impl From<CoordinatorUnavailable> for PeerRejection {
    fn from(_: CoordinatorUnavailable) -> Self {
        Self::unavailable("a partition of __mqtt_sessions is unavailable")
    }
}

impl MqttFrontend {
    /// Adds the handlers of the requests from the command line.
    pub(crate) fn add_admin_handlers(self: &Arc<Self>, handlers: &mut Handlers) {
        handlers.add(self, async |this, _, _: admin::DescribeMapping| {
            Ok(rules::describe(&this.ctx.broker))
        });
        handlers.add(self, async |this, _, it: admin::ListSessions| {
            Ok(this.list_sessions(&this.admin_router(), &it.after).await?)
        });
        handlers.add(self, async |this, _, admin::DescribeSession(id)| {
            Ok(this.describe_session(&this.admin_router(), &id).await?)
        });
        handlers.add(self, async |this, _, admin::DeleteSession(id)| {
            Ok(this.delete_session(&this.admin_router(), &id).await?)
        });
        handlers.add(self, async |this, _, it: admin::SkipRetained| {
            let partition = (&*it.topic, it.partition);
            crate::retained::request_skip(&this.admin_router(), partition, it.before).await
        });
    }

    /// Counting a backlog reads the log, which must not delay heartbeats on the shared connections.
    fn admin_router(&self) -> std::rc::Rc<Router> {
        Router::new(Arc::clone(&self.ctx.broker))
    }

    /// Returns the next stored sessions after the client id `after`, in order: a few thousand, and
    /// none after the last page.
    ///
    /// # Errors
    /// [`CoordinatorUnavailable`].
    async fn list_sessions(
        &self,
        router: &Router,
        after: &str,
    ) -> Result<Vec<SessionDescription>, CoordinatorUnavailable> {
        let metadata = self.ctx.broker.metadata().state();
        let Some(topic) = metadata.topic(SESSIONS_TOPIC) else {
            return Ok(Vec::new());
        };
        let (mut sessions, mut after) = (Vec::<SessionInfo>::new(), after.to_owned());
        while sessions.is_empty() {
            // A partition may have more sessions after its page, so the result ends at the first
            // end of a page.
            let mut ends = BTreeSet::new();
            for partition in 0..topic.partitions.len() as u32 {
                let call = ListStoredSessions {
                    partition,
                    after: after.clone(),
                };
                let Ok(page) = router
                    .call_leader(TopicIdPartition::new(topic.id, partition), call, TIMEOUT)
                    .await
                else {
                    return Err(CoordinatorUnavailable);
                };
                ends.extend(page.last().map(|it| it.client_id.clone()));
                sessions.extend(page);
            }
            let Some(end) = ends.pop_first() else { break };
            // A connection with a will and no expiry has a record too.
            sessions.retain(|it| it.client_id <= end && it.expiry_s > 0);
            after = end;
        }
        sessions.sort_unstable_by(|a, b| a.client_id.cmp(&b.client_id));
        Ok(with_backlogs(router, sessions, COUNT_TIMEOUT).await)
    }

    /// Returns the stored session of `client_id`, if there is one.
    ///
    /// # Errors
    /// [`CoordinatorUnavailable`].
    async fn describe_session(
        &self,
        router: &Router,
        client_id: &str,
    ) -> Result<Option<SessionDescription>, CoordinatorUnavailable> {
        let session = self.find_session(router, client_id).await?;
        Ok(
            with_backlogs(router, session.into_iter().collect(), COUNT_TIMEOUT)
                .await
                .pop(),
        )
    }

    /// Ends the stored session of `client_id` as a clean start does: its connection is closed and
    /// its will is published. Returns whether there was one.
    ///
    /// # Errors
    /// [`CoordinatorUnavailable`]; the session may be deleted all the same.
    async fn delete_session(
        &self,
        router: &Router,
        client_id: &str,
    ) -> Result<bool, CoordinatorUnavailable> {
        if self.find_session(router, client_id).await?.is_none() {
            return Ok(false);
        }
        let (runtime, client_id) = (self.ctx.broker.runtime(), Arc::<str>::from(client_id));
        let delete = async {
            let client = || (Arc::clone(&client_id), SessionUser::Broker);
            let (registration, previous) =
                self.registry.register(client(), runtime.wall_ms()).ok()?;
            if let Some(ended) = previous {
                // The sender is never used: dropping it is the signal.
                let _ = ended.await;
            }
            takeover::claim(router, &self.missed_claims, &registration)
                .await
                .ok()?;
            let mut handle = SessionHandle::new(&self.store, client(), 0).await?;
            handle
                .acquire(router, (true, None), || registration.is_held())
                .await
                .ok()
        };
        let deleted = timeout(runtime, 2 * TIMEOUT, delete).await.flatten();
        deleted.ok_or(CoordinatorUnavailable)?;
        info!(
            runtime,
            client_id = &*client_id,
            "deleted an MQTT session on request"
        );
        Ok(true)
    }

    async fn find_session(
        &self,
        router: &Router,
        client_id: &str,
    ) -> Result<Option<SessionInfo>, CoordinatorUnavailable> {
        if client_id.contains('\0') {
            return Ok(None);
        }
        let session = describe((&self.store, router), client_id).await;
        Ok(session
            .ok_or(CoordinatorUnavailable)?
            .filter(|it| it.expiry_s > 0))
    }
}
