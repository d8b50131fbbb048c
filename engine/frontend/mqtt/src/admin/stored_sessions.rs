//! Lists, describes and deletes the stored sessions of the whole cluster, from any broker.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use highwater_broker::access::Router;
use highwater_metadata::state::SESSIONS_TOPIC;
use highwater_protocol_admin::sites::{CommandBacklog, CountCommands};
use highwater_protocol_admin::{self as admin, SessionDescription};
use highwater_protocol_mqtt::ReasonCode;
use highwater_protocol_peer::{Handlers, PeerRejection};
use highwater_runtime::info;
use highwater_types::{SessionInfo, SiteKey, TopicIdPartition};

use crate::frontend::MqttFrontend;
use crate::mapping::rules;
use crate::peer::ListStoredSessions;
use crate::store::backlog::with_backlogs;
use crate::store::{FindError, find};

/// How long one step of a request may take.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The backlogs of one request are counted for this long at most.
const COUNT_TIMEOUT: Duration = Duration::from_secs(5);

/// The same for the commands of the sites, for which a scrape of the metrics waits.
const COMMANDS_TIMEOUT: Duration = Duration::from_secs(1);

impl From<FindError> for PeerRejection {
    fn from(error: FindError) -> Self {
        match error {
            FindError::Unavailable => {
                Self::unavailable("a partition of __mqtt_sessions is unavailable")
            }
            FindError::Ambiguous => {
                Self::impossible("several users have this client id; choose one with --owner")
            }
        }
    }
}

impl MqttFrontend {
    /// Adds the handlers of the requests from the command line.
    pub(crate) fn add_admin_handlers(self: &Arc<Self>, handlers: &mut Handlers) {
        handlers.add(self, async |this, _, it: admin::CheckRecords| {
            Ok(crate::mapping::unmappable::check(&this.ctx.broker, &it))
        });
        handlers.add(self, async |this, _, _: admin::DescribeMapping| {
            Ok(rules::describe(&this.ctx.broker))
        });
        handlers.add(self, async |this, _, it: admin::ListSessions| {
            Ok(this.list_sessions(&this.admin_router(), &it.after).await?)
        });
        handlers.add(self, async |this, _, it: admin::DescribeSession| {
            Ok(this
                .describe_session(&this.admin_router(), &it.client_id, it.user.as_deref())
                .await?)
        });
        handlers.add(self, async |this, _, CountCommands(sites)| {
            Ok(this.count_commands(&this.admin_router(), sites).await)
        });
        handlers.add(self, async |this, _, it: admin::DescribeDisconnect| {
            let router = Router::shared(Arc::clone(&this.ctx.broker));
            Ok(this
                .last_disconnect(&router, &it.client_id, it.user.as_deref())
                .await)
        });
        handlers.add(self, async |this, _, it: admin::DeleteSession| {
            Ok(this
                .delete_session(&this.admin_router(), &it.client_id, it.user.as_deref())
                .await?)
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

    /// Returns the next stored sessions after the key `after`, in order: a few thousand, and
    /// none after the last page.
    ///
    /// # Errors
    /// [`FindError`].
    async fn list_sessions(
        &self,
        router: &Router,
        after: &str,
    ) -> Result<Vec<SessionDescription>, FindError> {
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
                    return Err(FindError::Unavailable);
                };
                ends.extend(page.last().map(|it| it.key.clone()));
                sessions.extend(page);
            }
            let Some(end) = ends.pop_first() else { break };
            // A connection with a will and no expiry has a record too.
            sessions.retain(|it| it.key <= end && it.expiry_s > 0);
            end.as_str().clone_into(&mut after);
        }
        sessions.sort_unstable_by(|a, b| a.key.cmp(&b.key));
        Ok(with_backlogs(router, sessions, COUNT_TIMEOUT).await)
    }

    /// Returns the stored session of `client_id`, if there is one.
    ///
    /// # Errors
    /// [`FindError`].
    async fn describe_session(
        &self,
        router: &Router,
        client_id: &str,
        user: Option<&str>,
    ) -> Result<Option<SessionDescription>, FindError> {
        let session = self.find_session(router, client_id, user).await?;
        Ok(
            with_backlogs(router, session.into_iter().collect(), COUNT_TIMEOUT)
                .await
                .pop(),
        )
    }

    /// Handles [`CountCommands`], in one pass over the log.
    async fn count_commands(
        &self,
        router: &Router,
        sites: Vec<SiteKey>,
    ) -> Vec<(SiteKey, CommandBacklog)> {
        let (mut keys, mut sessions) = (Vec::new(), Vec::new());
        for site in sites {
            let client_id = SiteKey::client_id(site.link);
            match self
                .find_session(router, &client_id, Some(&site.user))
                .await
            {
                Ok(None) => {}
                Ok(Some(session)) => {
                    keys.push(site);
                    sessions.push(session);
                }
                // Each further site might wait as long.
                Err(_) => break,
            }
        }
        let counted = with_backlogs(router, sessions, COMMANDS_TIMEOUT)
            .await
            .into_iter();
        let backlogs = counted.map(|it| CommandBacklog {
            count: it.backlog + u64::from(it.in_flight_count),
            is_exact: it.is_backlog_exact,
        });
        keys.into_iter().zip(backlogs).collect()
    }

    /// Ends the stored session of `client_id` as a clean start does: its connection is closed and
    /// its will is published. Returns whether there was one.
    ///
    /// # Errors
    /// [`FindError`]; the session may be deleted all the same.
    async fn delete_session(
        &self,
        router: &Router,
        client_id: &str,
        user: Option<&str>,
    ) -> Result<bool, FindError> {
        let Some(SessionInfo { key, .. }) = self.find_session(router, client_id, user).await?
        else {
            return Ok(false);
        };
        let runtime = self.ctx.broker.runtime();
        let deleted = self
            .session_deletion(router)
            .end(&key, ReasonCode::ADMINISTRATIVE_ACTION)
            .await;
        deleted.ok_or(FindError::Unavailable)?;
        info!(
            runtime,
            client_id = client_id,
            user = key.user(),
            "deleted an MQTT session on request"
        );
        Ok(true)
    }

    async fn find_session(
        &self,
        router: &Router,
        client_id: &str,
        user: Option<&str>,
    ) -> Result<Option<SessionInfo>, FindError> {
        let session = find((&self.store, router), client_id, user).await?;
        Ok(session.filter(|it| it.expiry_s > 0))
    }
}
