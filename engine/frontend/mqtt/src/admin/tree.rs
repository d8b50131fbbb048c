//! One level of the tree of topic names and subscriptions, over all brokers.

use std::time::Duration;

use futures_util::future::join;
use highwater_broker::access::{BROWSER_CLIENT_ID, Router};
use highwater_metadata::acl::Identity;
use highwater_metadata::state::RETAINED_TOPIC;
use highwater_runtime::task::{LocalBoxFuture, timeout};
use highwater_types::{SessionInfo, TopicId};

use super::{
    LevelBuilder, PublishedLevel, PublishedNames, RESPONSE_TIMEOUT, Scanned, session_brokers,
};
use crate::context::authorization::AclSnapshot;
use crate::frontend::MqttFrontend;
use crate::mapping::routes::Routes;
use crate::mapping::topics;
use crate::peer::{TreeLevel, TreeQuery};
use crate::store::format::decode_subscriptions;

impl MqttFrontend {
    /// Returns the first `limit` children of `path` after the level `after`; without `path`, of the
    /// root. Counts the retained messages and the published names that `who` may receive, and all
    /// subscriptions if `has_subscriptions`.
    pub fn tree<'a>(
        &'a self,
        (router, published): (&'a Router, &'a PublishedNames),
        (who, has_subscriptions): (&'a Identity, bool),
        (path, after): (Option<String>, Option<String>),
        limit: u32,
    ) -> LocalBoxFuture<'a, (TreeLevel, PublishedLevel)> {
        Box::pin(async move {
            let query = TreeQuery {
                path,
                after,
                limit,
                user: who.user().to_owned(),
                host: who.host,
                is_exempt: who.is_exempt,
                has_retained: false,
                partitions: None,
            };
            let (mut level, mut calls) = (LevelBuilder::new(&query), Vec::new());
            let metadata = self.ctx.broker.metadata();
            let (brokers, is_partial) = session_brokers(&metadata.state(), metadata.broker());
            let retained =
                (metadata.state().topic(RETAINED_TOPIC)).map(|it| it.partitions[0].leader);
            level.is_partial = has_subscriptions && is_partial
                || retained
                    .is_some_and(|leader| leader.is_none_or(|it| !brokers.contains_key(&it)));
            for (broker, partitions) in brokers {
                let query = TreeQuery {
                    has_retained: retained == Some(Some(broker)),
                    partitions: has_subscriptions.then_some(partitions),
                    ..query.clone()
                };
                if query.has_retained || has_subscriptions {
                    calls.push((broker, query));
                }
            }
            let published = self.may_read_history(who).then_some(published);
            let refresh = async {
                if let Some(published) = published {
                    published.refresh(router).await;
                }
            };
            let replies = router.call_each(calls, RESPONSE_TIMEOUT, false);
            for reply in join(replies, refresh).await.0 {
                match reply {
                    Some(Ok(part)) => level.merge(part),
                    _ => level.is_partial = true,
                }
            }
            let Some(published) = published else {
                return (level.finish(), PublishedLevel::default());
            };
            let may_receive = self.may_receive(who);
            let (path, now_ms) = (query.path.as_deref(), self.ctx.broker.runtime().wall_ms());
            let published = (published.browse(path, &may_receive, now_ms, &mut level)).await;
            (level.finish(), published)
        })
    }

    /// Decides whether `who` may receive a message, given its name and the Kafka topic that held it.
    /// As for a delivery, both that topic and the one that the name maps to now must allow it.
    fn may_receive<'a>(&self, who: &'a Identity) -> impl Fn(&str, TopicId) -> bool + use<'a> {
        let (acls, routes) = (AclSnapshot::new(&self.ctx), Routes::new(&self.ctx.broker));
        move |name: &str, source: TopicId| {
            let allows = |topic| acls.deliver((who, BROWSER_CLIENT_ID), name, topic);
            !routes.is_exposed(name)
                && (who.is_exempt
                    || allows(source).is_allowed() && allows(TopicId::NONE).is_allowed())
        }
    }

    /// This broker's part of a level.
    pub(super) async fn local_tree(&self, query: TreeQuery, deadline: Duration) -> TreeLevel {
        let (runtime, mut level) = (self.ctx.broker.runtime(), LevelBuilder::new(&query));
        let hubs = match query.partitions {
            Some(_) => {
                let query = query.clone();
                self.mailboxes
                    .send(async move |hub| hub.list_level(&query, deadline).await)
            }
            None => Vec::new(),
        };
        if query.has_retained && !topics::are_unused(&self.ctx.broker) {
            let mut who = self.ctx.security.identity(&query.user, query.host);
            // While the brokers' settings differ, the stricter ones apply.
            who.is_exempt &= query.is_exempt;
            let may_receive = self.may_receive(&who);
            let browsed = self
                .retained
                .browse(&query, &may_receive, &mut level, deadline);
            let is_whole = browsed.await.is_some();
            level.is_partial |= !is_whole;
        }
        for partition in query.partitions.iter().flatten() {
            // The hubs report the sessions that are connected.
            let visit = &mut |session: SessionInfo| {
                if session.disconnected_ms.is_some() && session.expiry_s > 0 {
                    for it in decode_subscriptions(&session.subscriptions).unwrap_or_default() {
                        let qos = it.options.qos.level();
                        level.add_subscription(
                            (session.key.client_id(), session.key.user()),
                            &it.filter,
                            qos,
                        );
                    }
                }
                runtime.mono() < deadline
            };
            let scanned = self.scan_coordinator((*partition, ""), deadline, visit);
            let is_whole = matches!(scanned.await, Scanned::All);
            level.is_partial |= !is_whole;
        }
        for hub in hubs {
            match timeout(runtime, super::hub_timeout(runtime.mono(), deadline), hub).await {
                Some(Ok(part)) => level.merge(part),
                Some(_) => {}
                None => level.is_partial = true,
            }
        }
        level.finish()
    }
}
