//! Starts and stops the front end: its listeners, background tasks and request handlers.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use highwater_broker::access::Router;
use highwater_broker::{Frontend, Switched, UnreadRecords};
use highwater_metadata::settings;
use highwater_metadata::state::{PRESENCE_TOPIC, QUEUED_TOPIC, RETAINED_TOPIC, SESSIONS_TOPIC};
use highwater_protocol_admin as admin;
use highwater_protocol_mqtt::ReasonCode;
use highwater_protocol_peer::Handlers;
use highwater_record::StagedBatch;
use highwater_runtime::task::{LocalBoxFuture, timeout};
use highwater_runtime::{Listener, interval, warn};
use highwater_types::{ClusterLevel, Offset, TopicId, TopicIdPartition};

use crate::context::availability::ISOLATION_GRACE;
use crate::delivery::filtered;
use crate::frontend::drain::{self, Drain};
use crate::frontend::{Hub, MqttFrontend, sys};
use crate::mapping::{rules, topics, unmappable};
use crate::shared_subscription::SharedSubscriptionDispatchers;
use crate::store::{WillRecovery, internal_topics, readmission, takeover};
use crate::unread::queue::requests;
use crate::unread::watch::UnreadWatch;
use crate::{bridge, connection, crash_recovery, peer};

/// How often the background tasks run, once MQTT is in use.
const TICK: Duration = drain::STEP;

/// How long a clean shutdown waits for the sessions and wills.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

impl Hub {
    /// Creates the hub of the calling core. The first hub of a broker also runs the front end's
    /// background tasks, so a broker needs one even if it has no MQTT listener.
    pub fn new(frontend: &Arc<MqttFrontend>) -> Rc<Self> {
        let hub = Self::for_this_core(frontend);
        frontend.start_background_tasks(&hub);
        hub
    }

    /// Serves the connections of `listener` until the broker stops.
    pub fn serve(
        self: Rc<Self>,
        listener: (Arc<settings::Listener>, Listener),
    ) -> LocalBoxFuture<'static, ()> {
        Box::pin(async move {
            let (broker, runtime) = (Arc::clone(&self.ctx.broker), self.runtime().clone());
            self.ctx.add_listener(&listener.0);
            let serve = move |reader, writer, client, entry| {
                let accepted_at = self.runtime().mono();
                connection::serve(
                    Rc::clone(&self),
                    reader,
                    writer,
                    (client, accepted_at),
                    (entry, None),
                )
            };
            broker.accept(runtime, listener, serve).await;
        })
    }

    /// Serves the connection on which a site takes its commands.
    pub fn serve_site(self: Rc<Self>, site: Switched) -> LocalBoxFuture<'static, ()> {
        let login = Box::new(connection::LoggedIn::of_site(site.identity, site.login_end));
        let client = (site.accepted, self.runtime().mono());
        let entry = (site.entry, Some(login));
        Box::pin(connection::serve(
            self,
            site.reader,
            site.writer,
            client,
            entry,
        ))
    }
}

impl MqttFrontend {
    /// Adapts sessions and retained messages to the records that a single node has lost, unless its
    /// last shutdown `was_clean`. Call it once the logs are open, before any other method.
    pub fn recover(&self, was_clean: bool) -> LocalBoxFuture<'_, ()> {
        Box::pin(async move {
            if !was_clean && crash_recovery::applies_to(&self.ctx.broker) {
                crash_recovery::run(&self.ctx.broker).await;
            }
            self.is_recovered.store(true, Ordering::SeqCst);
            self.store.coordinators.apply_leadership_changes();
        })
    }

    /// Activates changed `mqtt.mapping.rules` if this is a single node, so that they apply to its
    /// first client. In a cluster, the controller does so in the background.
    pub fn activate_rules(&self) -> LocalBoxFuture<'_, ()> {
        Box::pin(async move {
            if self.ctx.broker.is_alone() {
                rules::activate(&Router::shared(Arc::clone(&self.ctx.broker))).await;
                rules::create_topics(&self.ctx.broker).await;
            }
        })
    }

    /// Disconnects all clients and waits a few seconds at most for their sessions and wills.
    /// Call it before
    /// [`Broker::stop`], while the hubs are running.
    pub fn drain(&self) -> LocalBoxFuture<'_, ()> {
        Box::pin(async move {
            self.ctx.availability.close();
            let runtime = self.ctx.broker.runtime();
            let deadline = runtime.mono() + DRAIN_TIMEOUT;
            while !self.registry.is_empty() && runtime.mono() < deadline {
                self.registry.close_all(ReasonCode::SERVER_SHUTTING_DOWN);
                // A CONNECT that was admitted before the shutdown may register meanwhile.
                timeout(runtime, interval::POLL, self.registry.await_empty()).await;
            }
        })
    }

    /// Starts the background tasks on the calling core, unless another core has.
    fn start_background_tasks(self: &Arc<Self>, hub: &Rc<Hub>) {
        let router = &hub.router;
        if !self.has_background_tasks.swap(true, Ordering::SeqCst) {
            let task = Arc::clone(self).run_background(Rc::clone(router));
            self.ctx.broker.runtime().spawn("mqtt background", task);
            let task = rules::keep_active(Arc::clone(&self.ctx), Rc::clone(router));
            self.ctx.broker.runtime().spawn("mqtt mapping rules", task);
            hub.runtime()
                .spawn("mqtt bridges", bridge::supervise(Rc::clone(hub)));
            let task = WillRecovery::run(Arc::clone(&self.store));
            self.ctx.broker.runtime().spawn("mqtt will recovery", task);
            let task =
                internal_topics::create_early(Arc::clone(&self.ctx), Arc::clone(&self.store));
            hub.runtime().spawn("mqtt internal topics", task);
            let task = requests::run(Arc::clone(&self.ctx), Rc::clone(router));
            hub.runtime().spawn("mqtt copy requests", task);
            if !self.ctx.broker.is_alone() {
                let task = readmission::run(Rc::clone(router), self.registry.clone());
                hub.runtime().spawn("mqtt readmission", task);
            }
        }
    }

    async fn run_background(self: Arc<Self>, router: Rc<Router>) {
        let (broker, runtime) = (&self.ctx.broker, self.ctx.broker.runtime());
        let metadata_changed = self.ctx.metadata_watch.background();
        while topics::are_unused(broker) {
            metadata_changed.notified().await;
            drop(metadata_changed.take());
            if broker.is_stopping() {
                return;
            }
        }
        // These wait for other brokers, so each has a task of its own.
        runtime.spawn(
            "mqtt retention limit",
            Arc::clone(&self).refresh_retention_limits(Rc::clone(&router)),
        );
        self.counts_unread.store(true, Ordering::Relaxed);
        runtime.spawn(
            "mqtt unread messages",
            UnreadWatch::run(Arc::clone(&self.ctx), Rc::clone(&router)),
        );
        self.repeat("mqtt retained allowance", &router, async |it, router| {
            it.retained.admission.renew(router).await;
        });
        let mut suspects = BTreeMap::new();
        self.repeat("mqtt lost brokers", &router, async move |frontend, _| {
            if frontend.store.will_recovery.is_done() {
                frontend.store.end_lost_connections(&mut suspects).await;
            }
        });
        runtime.spawn(
            "mqtt share groups",
            SharedSubscriptionDispatchers::run(Arc::clone(&self.dispatchers), Rc::clone(&router)),
        );
        if !broker.is_alone() {
            self.ctx.availability.watch_lease(runtime.mono());
            let mut drain = Drain::default();
            self.repeat("mqtt drain", &router, async move |it, _| drain.step(it));
            let (this, router) = (Arc::clone(&self), Rc::clone(&router));
            runtime.spawn("mqtt serving reports", async move {
                this.store.serving.run(&this.ctx, &router).await;
            });
        }
        while !broker.is_stopping() {
            drop(metadata_changed.take());
            sys::update_load_averages(&self);
            self.retained.apply_leadership(&self.ctx, &router);
            if let Some(leader) = self.queue.apply_leadership(&self.ctx) {
                let (this, router) = (Arc::clone(&self), Rc::clone(&router));
                runtime.spawn("mqtt queue", async move {
                    Box::pin(leader.run(this.session_deletion(&router))).await;
                });
            }
            if self.ctx.availability.is_isolated(|| runtime.mono()) && !self.registry.is_empty() {
                runtime.mark("mqtt.isolated");
                if self.ctx.availability.try_log_isolation(runtime.mono()) {
                    warn!(
                        runtime,
                        "no contact with the controller for {ISOLATION_GRACE:?}: closing all MQTT \
                         connections, and rejecting new ones until it is back"
                    );
                }
                self.registry.close_all(ReasonCode::SERVER_BUSY);
            }
            // Updated last, so that the check above also detects a long pause of this process.
            if !broker.lease_expired() {
                self.ctx.availability.on_valid_lease(|| runtime.mono());
            }
            timeout(runtime, TICK, metadata_changed.notified()).await;
        }
    }

    /// Asks how far the retained messages are copied: every [`TICK`], and at once if a deletion
    /// waits for the copy.
    async fn refresh_retention_limits(self: Arc<Self>, router: Rc<Router>) {
        let broker = &self.ctx.broker;
        let awaited = &broker.retention_budget().limit_awaited;
        while !broker.is_stopping() {
            drop(awaited.take());
            self.retained.refresh_retention_limits(&router).await;
            broker.retention_budget().limit_raised.notify_all();
            timeout(broker.runtime(), TICK, awaited.notified()).await;
        }
    }

    /// Runs `job` every [`TICK`] until the broker stops.
    fn repeat(
        self: &Arc<Self>,
        name: &'static str,
        router: &Rc<Router>,
        mut job: impl AsyncFnMut(&Self, &Router) + 'static,
    ) {
        let (frontend, router) = (Arc::clone(self), Rc::clone(router));
        self.ctx.broker.runtime().spawn(name, async move {
            while !frontend.ctx.broker.is_stopping() {
                job(&frontend, &router).await;
                frontend.ctx.broker.runtime().sleep(TICK).await;
            }
        });
    }
}

impl Frontend for MqttFrontend {
    fn leadership_changed(&self) {
        if self.is_recovered.load(Ordering::SeqCst) || !crash_recovery::applies_to(&self.ctx.broker)
        {
            self.store.coordinators.apply_leadership_changes();
        }
        readmission::close_if_fenced_without_epoch(&self.ctx.broker, &self.registry);
        self.ctx.metadata_watch.on_change();
    }

    /// [`Frontend::leadership_changed`] follows.
    fn topic_deleted(&self, _topic: TopicId) {}

    fn next_indexed_offset(&self, partition: TopicIdPartition, from: Offset) -> Option<Offset> {
        let history = self
            .ctx
            .broker
            .metadata()
            .state()
            .topic_history(partition.topic)?;
        history.next_mapped(partition.partition, from)
    }

    fn find_rejected(&self, batch: &StagedBatch) -> Option<(u32, String)> {
        unmappable::find_rejected(&self.ctx, batch)
    }

    fn batch_produced(&self, partition: TopicIdPartition, base: Offset, batch: &StagedBatch) {
        unmappable::count(&self.ctx, partition, base, batch);
    }

    fn lease_changed(&self, is_expired: bool) {
        self.store.coordinators.set_lease_expired(is_expired);
    }

    /// An idle connection holds no buffer.
    fn release_idle(&self) {}

    fn close(&self) {
        self.ctx.availability.close();
        self.registry.close_all(ReasonCode::SERVER_SHUTTING_DOWN);
        self.store.coordinators.close();
        self.dispatchers.close();
        requests::close(&self.ctx.broker);
        self.ctx.metadata_watch.wake_tasks();
    }

    fn add_handlers(self: Arc<Self>, handlers: &mut Handlers) {
        handlers.add(&self, async |this, _, peer::Takeover(claims)| {
            Ok(takeover::handle(this.ctx.broker.runtime(), &this.registry, &claims).await)
        });
        handlers.add(
            &self,
            async |this, from, request: peer::ListMissedClaims| {
                takeover::handle_list(&this.ctx.broker, &this.missed_claims, from.node, &request)
            },
        );
        handlers.add(
            &self,
            async |this, _, request: peer::IsCertificateRevoked| {
                Ok(crate::store::revoked::handle(&this.ctx.security, request).await)
            },
        );
        handlers.add(&self, async |this, _, request: peer::CloseConnection| {
            this.registry.close(
                &request.key,
                highwater_protocol_mqtt::ReasonCode(request.reason),
            );
            Ok(())
        });
        handlers.add(&self, async |this, from, peer::ReportServing(end)| {
            this.store
                .serving
                .handle_report(&this.ctx.broker, from, end);
            Ok(())
        });
        handlers.add(&self, async |this, _, it: peer::FilteredRead| {
            Ok(filtered::handle(&this.ctx.broker, it).await)
        });

        handlers.add(&self, async |this, _, it: peer::RetainedQuery| {
            this.retained.handle_query(&it).await
        });
        handlers.add(&self, async |this, _, peer::CopiedOffsets(topics)| {
            this.retained.handle_copied_offsets(&topics)
        });
        handlers.add(&self, async |this, _, it: peer::AdmitRetained| {
            this.retained.handle_admit(&it)
        });
        handlers.add(&self, async |this, _, it: peer::RetainedRoom| {
            this.retained.handle_room(&it).await
        });
        handlers.add(&self, async |this, _, it: peer::FencedEnd| {
            highwater_broker::access::fenced_end(&this.ctx.broker, it.partition, it.epoch).await
        });
        handlers.add(
            &self,
            async |this, _, highwater_protocol_peer::ListRetainedGaps(link)| {
                this.retained.handle_gaps(link)
            },
        );
        handlers.add(&self, async |this, _, it: peer::SkipCopy| {
            this.retained.handle_skip(it.partition, it.before).await
        });
        handlers.add(&self, async |this, _, it: peer::SessionOperation| {
            this.store.handle_request(it.key, it.request).await
        });
        handlers.add(&self, async |this, _, it: peer::ListStoredSessions| {
            this.store.handle_list(it.partition, &it.after)
        });
        handlers.add(
            &self,
            async |this, _, it: peer::SharedSubscriptionRequest| this.dispatchers.handle(&it).await,
        );
        handlers.add(&self, async |this, _, it: peer::WatchMembers| {
            Ok(this.dispatchers.handle_watch(it).await)
        });
        handlers.add(&self, async |this, _, it: peer::ListReaders| {
            this.store.handle_list_readers(&it).await
        });
        handlers.add(&self, async |this, _, peer::CopyUnread(sources)| {
            this.queue.leader()?.handle_copy(&sources).await
        });
        handlers.add(&self, async |this, _, it: peer::ReadQueued| {
            this.queue.leader()?.handle_read(&it).await
        });
        handlers.add(&self, async |this, _, it: peer::DeleteQueued| {
            this.queue
                .leader()?
                .handle_delete(it.partition, it.end)
                .await
        });
        handlers.add(&self, async |this, _, peer::HasQueuedTopic(partition)| {
            requests::handle_has_topic(&this.ctx.broker, partition)
        });
        handlers.add(&self, async |this, _, admin::DescribeRejected {}| {
            bridge::retry::handle_describe(&this.ctx)
        });
        handlers.add(&self, async |this, _, admin::SkipRejected(name)| {
            bridge::retry::handle_skip(&this.ctx, &name).await
        });
        self.add_browse_handlers(handlers);
        self.add_admin_handlers(handlers);
    }

    fn unread_records(&self, topic: TopicId) -> UnreadRecords {
        let (broker, state) = (&self.ctx.broker, self.ctx.broker.metadata().state());
        let has_readers =
            state.topic(SESSIONS_TOPIC).is_some() && state.topic_history(topic).is_some();
        highwater_types::plant!("retention-ignores-sessions" => let has_readers = false);
        UnreadRecords {
            are_copied: has_readers && broker.level() >= ClusterLevel::KNOWN_READERS,
            are_counted: has_readers && self.counts_unread.load(Ordering::Relaxed),
        }
    }

    fn delete_copies(
        self: Arc<Self>,
        partition: TopicIdPartition,
        end: Offset,
    ) -> LocalBoxFuture<'static, bool> {
        Box::pin(async move { requests::delete_copies(&self.ctx.broker, partition, end).await })
    }

    fn compacted_topics(&self) -> &'static [&'static str] {
        &[QUEUED_TOPIC, RETAINED_TOPIC, SESSIONS_TOPIC]
    }

    fn is_event_topic(&self, name: &str) -> bool {
        name == PRESENCE_TOPIC
    }

    fn retention_limit(&self, partition: TopicIdPartition) -> Offset {
        let history = self
            .ctx
            .broker
            .metadata()
            .state()
            .topic_history(partition.topic);
        let is_copied = history.is_some_and(|it| it.is_target());
        if is_copied {
            self.retained.retention_limit(partition)
        } else {
            Offset::MAX
        }
    }
}
