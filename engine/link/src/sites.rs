//! The sites of this cluster: collects their reports, and describes and forgets them for an operator.
//!
//! A broker stores all reports that it has received in one commit, so the metadata changes at the same rate
//! for any number of sites.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use highwater_broker::access::Router;
use highwater_broker::{Broker, commit_rejection};
use highwater_metadata::links::LinkError;
use highwater_metadata::sites::SiteChanges;
use highwater_metadata::state::SESSIONS_TOPIC;
use highwater_protocol_admin::DeleteSession;
use highwater_protocol_admin::sites::{
    CommandBacklog, CountCommands, DescribeSites, ForgetSite, RecordSite, SiteStatus,
};
use highwater_protocol_peer::{Handlers, PeerRejection, Response};
use highwater_runtime::Lock;
use highwater_types::{ClusterLevel, Site, SiteKey};

use crate::context::COMMIT_TIMEOUT;
use crate::peer::ChangeSites;

/// How long a report may wait for others.
const STORE_DELAY: Duration = Duration::from_secs(2);

/// The sites on one broker. Shared by all cores.
pub struct Sites {
    broker: Arc<Broker>,
    /// The reports of known sites that are not stored yet. A task stores them unless there are none.
    reports: Lock<BTreeMap<SiteKey, Site>>,
    /// By the last count, which [`Sites::recent_backlogs`] repeats.
    backlogs: Lock<Backlogs>,
}

#[derive(Default)]
struct Backlogs {
    counts: BTreeMap<SiteKey, CommandBacklog>,
    /// When the last count began.
    counted_at: Option<Duration>,
}

impl Sites {
    pub(crate) fn new(broker: &Arc<Broker>) -> Arc<Self> {
        Arc::new(Self {
            broker: Arc::clone(broker),
            reports: Lock::default(),
            backlogs: Lock::default(),
        })
    }

    pub(crate) fn add_handlers(self: &Arc<Self>, handlers: &mut Handlers) {
        handlers.add(self, async |this, _, request: RecordSite| {
            this.record(request).await
        });
        handlers.add(self, async |this, _, DescribeSites {}| {
            Ok(this.describe().await)
        });
        handlers.add(self, async |this, _, ForgetSite(key)| {
            this.forget(key).await
        });
        handlers.add(
            self,
            async |this,
                   _,
                   ChangeSites {
                       reports,
                       only_known,
                   }| {
                let (metadata, mut reports) = (this.broker.metadata(), reports);
                if only_known {
                    // An operator may have forgotten a site while its report waited.
                    let state = metadata.state();
                    reports.retain(|(key, _)| state.sites().get(key).is_some());
                }
                metadata
                    .change_sites(&reports)
                    .await
                    .map_err(commit_rejection)?;
                Ok(metadata.applied())
            },
        );
    }

    /// The commands that wait for each site, as of about one report interval ago. For the metrics.
    pub async fn recent_backlogs(&self) -> BTreeMap<SiteKey, CommandBacklog> {
        let now = self.broker.runtime().mono();
        let interval = Duration::from_millis(Site::REPORT_INTERVAL_MS);
        if self
            .backlogs
            .lock()
            .counted_at
            .is_none_or(|at| now >= at + interval)
        {
            self.count_commands().await;
        }
        self.backlogs.lock().counts.clone()
    }

    async fn record(self: Arc<Self>, request: RecordSite) -> Response<RecordSite> {
        let RecordSite {
            key,
            address,
            report,
        } = request;
        if self.broker.level() < ClusterLevel::SITES {
            return Err(PeerRejection::Unsupported);
        }
        let Some(report) = report else {
            return self.forget(key).await;
        };
        if !report.is_valid() {
            return Err(PeerRejection::impossible("the report is invalid"));
        }
        let (sites, runtime) = (
            self.broker.metadata().state().sites().clone(),
            self.broker.runtime(),
        );
        let site = Site {
            report,
            address,
            contact_ms: runtime.wall_ms(),
        };
        match sites.get(&key) {
            Some(old) if old.report.takes_commands && !site.report.takes_commands => {
                self.drop_commands(&key).await?;
            }
            Some(old) if old.report.takes_commands == site.report.takes_commands => {
                self.store_later(key, site);
                return Ok(());
            }
            Some(_) => {}
            None => {
                // The earlier link of that name was removed while the site could not say so.
                let is_replaced = |(other, old): &(&SiteKey, &Site)| {
                    (&other.user, &old.report.cluster_id, &old.report.link_name)
                        == (&key.user, &site.report.cluster_id, &site.report.link_name)
                };
                match sites.iter().find(is_replaced) {
                    Some((replaced, _)) => self.forget(replaced.clone()).await?,
                    None if sites.has_room() => {}
                    None => return Err(PeerRejection::impossible(LinkError::TooManySites)),
                }
            }
        }
        self.change(vec![(key, Some(site))], false).await
    }

    fn store_later(self: &Arc<Self>, key: SiteKey, site: Site) {
        let mut reports = self.reports.lock();
        let has_task = !reports.is_empty();
        reports.insert(key, site);
        drop(reports);
        if !has_task {
            let this = Arc::clone(self);
            self.broker.runtime().spawn("site reports", async move {
                this.broker.runtime().sleep(STORE_DELAY).await;
                let reports = std::mem::take(&mut *this.reports.lock()).into_iter();
                // After a failure, the next reports replace these.
                _ = this
                    .change(reports.map(|(key, site)| (key, Some(site))).collect(), true)
                    .await;
            });
        }
    }

    /// The session goes first, so that none is left that no site accounts for.
    async fn forget(&self, key: SiteKey) -> Response<ForgetSite> {
        // A link may be removed between its subscription and its first report.
        if self
            .broker
            .metadata()
            .state()
            .topic(SESSIONS_TOPIC)
            .is_some()
        {
            self.drop_commands(&key).await?;
        }
        if self.broker.metadata().state().sites().get(&key).is_none() {
            return Ok(());
        }
        self.change(vec![(key, None)], false).await
    }

    async fn drop_commands(&self, key: &SiteKey) -> Result<(), PeerRejection> {
        let request = DeleteSession {
            client_id: SiteKey::client_id(key.link),
            user: Some(key.user.clone()),
        };
        self.router().call_local(request).await.map(drop)
    }

    /// Returns once this broker has the change.
    async fn change(&self, reports: SiteChanges, only_known: bool) -> Result<(), PeerRejection> {
        let (metadata, request) = (
            self.broker.metadata(),
            ChangeSites {
                reports,
                only_known,
            },
        );
        let response = self.broker.call_controller(request, COMMIT_TIMEOUT).await;
        let index = response.map_err(PeerRejection::unavailable)??;
        let applied = metadata.wait_until(|| metadata.applied() >= index);
        highwater_runtime::task::timeout(self.broker.runtime(), COMMIT_TIMEOUT, applied).await;
        Ok(())
    }

    async fn describe(&self) -> Vec<SiteStatus> {
        let counts = self.count_commands().await;
        let (state, now_ms) = (
            self.broker.metadata().state(),
            self.broker.runtime().wall_ms(),
        );
        let statuses = state.sites().iter().map(|(key, site)| SiteStatus {
            key: key.clone(),
            site: site.clone(),
            now_ms,
            commands: counts.get(key).copied(),
        });
        statuses.collect()
    }

    /// Omits the sites whose commands cannot be counted now.
    async fn count_commands(&self) -> BTreeMap<SiteKey, CommandBacklog> {
        let sites = self.broker.metadata().state().sites().clone();
        let taking = sites.iter().filter(|(_, site)| site.report.takes_commands);
        let keys = Vec::from_iter(taking.map(|(key, _)| key.clone()));
        self.backlogs.lock().counted_at = Some(self.broker.runtime().mono());
        let mut counts = BTreeMap::new();
        if !keys.is_empty() {
            counts.extend(
                self.router()
                    .call_local(CountCommands(keys))
                    .await
                    .unwrap_or_default(),
            );
        }
        self.backlogs.lock().counts.clone_from(&counts);
        counts
    }

    fn router(&self) -> Router {
        Router::shared(Arc::clone(&self.broker))
    }
}
