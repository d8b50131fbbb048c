//! Handles the requests of `highwater link`, and those that brokers send each other for them.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use highwater_broker::access::{RESPONSE_TIMEOUT, Router};
use highwater_broker::commit_rejection;
use highwater_metadata::CommitError;
use highwater_metadata::links::{LinkError, check_definition};
use highwater_protocol_admin::links::{
    AddLink, CompareLink, DescribeLinks, LinkAdded, LinkStatus, PromoteLink, RemoveLink,
    SkipLinkRecord, SkipLinkRecords,
};
use highwater_protocol_peer::{Handlers, PeerRejection, ReadSourceRetained, Request, Response};
use highwater_runtime::task::timeout;
use highwater_types::{ClusterLevel, Link, LinkDefinition, LinkDirection, TopicIdPartition};

use crate::context::LinkContext;
use crate::peer::{
    DeleteLink, DescribeLinkedEnds, DescribeLocalLinks, IdentifyLink, PromoteAtController, PutLink,
    SkipAllAtLeader, SkipAtLeader, StoreLinkProgress,
};
use crate::push::Scope;
use crate::{Links, mirror, pull, push, remote};

/// How long `link add` tries the other cluster before it adds the link without a result.
const PROBE_TIMEOUT: Duration = Duration::from_secs(8);
/// How long a command waits for the controller. With the probe, it is below the client's 30 seconds.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(20);
/// How long `link status` waits for each broker.
const STATUS_TIMEOUT: Duration = Duration::from_secs(3);

impl Links {
    /// Adds the handlers of all requests for links. Called once, at startup.
    pub fn add_handlers(self: &Arc<Self>, handlers: &mut Handlers) {
        handlers.add(self, async |this, _, request: AddLink| {
            this.add(request).await
        });
        handlers.add(self, async |this, _, request: RemoveLink| {
            this.call_controller(DeleteLink(this.named(&request.name)?.id))
                .await
        });
        handlers.add(self, async |this, _, request: DescribeLinks| {
            let mut links = match &request.name {
                Some(name) => vec![this.named(name)?],
                None => this
                    .broker
                    .metadata()
                    .state()
                    .links()
                    .iter()
                    .cloned()
                    .collect(),
            };
            links.sort_by(|link, other| link.definition.name.cmp(&other.definition.name));
            Ok(this.describe(&links).await)
        });
        handlers.add(self, async |this, _, request: PromoteLink| {
            this.call_controller(PromoteAtController(request)).await
        });
        handlers.add(self, async |this, _, request: CompareLink| {
            Box::pin(mirror::compare(&this.running(&request.name)?)).await
        });
        handlers.add(self, async |this, _, request: SkipLinkRecord| {
            this.call_leader(this.partition_of(&request)?, SkipAtLeader(request))
                .await
        });
        handlers.add(self, async |this, _, SkipLinkRecords(request)| {
            if this.broker.level() < ClusterLevel::WHOLE_COPIES {
                return Err(PeerRejection::impossible(
                    "--all needs cluster level 3; see `highwater cluster upgrade status`",
                ));
            }
            this.call_leader(this.partition_of(&request)?, SkipAllAtLeader(request))
                .await
        });
        self.add_peer_handlers(handlers);
        self.sites.add_handlers(handlers);
    }

    fn add_peer_handlers(self: &Arc<Self>, handlers: &mut Handlers) {
        handlers.add(self, async |this, _, put: PutLink| {
            let AddLink {
                definition,
                replaces,
            } = &put.request;
            let found = put.remote_cluster_id.as_deref();
            this.broker
                .metadata()
                .put_link(definition, found, *replaces)
                .await
                .map_err(link_rejection)?;
            this.broker.await_propagation().await;
            Ok(())
        });
        handlers.add(self, async |this, _, DeleteLink(id)| {
            this.broker
                .metadata()
                .remove_link(id, &|_| Ok(()))
                .await
                .map_err(link_rejection)?;
            this.broker.await_propagation().await;
            Ok(())
        });
        handlers.add(self, async |this, _, request: IdentifyLink| {
            let metadata = this.broker.metadata();
            metadata
                .identify_link(&request.link, &request.remote_cluster_id)
                .await
                .map_err(link_rejection)?;
            Ok(metadata.applied())
        });
        handlers.add(self, async |this, _, request: StoreLinkProgress| {
            let metadata = this.broker.metadata();
            metadata
                .store_link_progress(request.link, &request.partitions)
                .await
                .map_err(commit_rejection)?;
            Ok(metadata.applied())
        });
        handlers.add(self, async |this, _, _: DescribeLocalLinks| {
            Ok(this.statuses())
        });
        handlers.add(self, async |this, _, request: DescribeLinkedEnds| {
            let context = this.context(request.link);
            let describe = |context: Arc<_>| mirror::describe_ends(&context, &request.partitions);
            Ok(context.map(describe).unwrap_or_default())
        });
        handlers.add(self, async |this, _, PromoteAtController(request)| {
            let metadata = this.broker.metadata();
            if !metadata.is_controller() {
                return Err(PeerRejection::NotController(metadata.controller()));
            }
            mirror::promote(&this.running(&request.name)?).await
        });
        handlers.add(self, async |this, _, SkipAtLeader(request)| {
            let key = this.partition_of(&request)?;
            push::skip(
                &this.running(&request.name)?,
                key,
                request.offset,
                Scope::Record,
            )
            .await
        });
        handlers.add(self, async |this, _, SkipAllAtLeader(request)| {
            let key = this.partition_of(&request)?;
            push::skip(
                &this.running(&request.name)?,
                key,
                request.offset,
                Scope::Cause,
            )
            .await
        });
        handlers.add(self, async |this, _, request: ReadSourceRetained| {
            let mirror = this.broker.metadata().state().links().mirror(request.topic);
            let context = mirror.and_then(|mirror| this.context(mirror.link));
            let context =
                context.ok_or_else(|| PeerRejection::unavailable("no link runs for it"))?;
            mirror::read_retained(&context, request).await
        });
    }

    /// A site may be set up before its network, so only a failure that a retry cannot end is an error.
    async fn add(&self, request: AddLink) -> Response<AddLink> {
        highwater_metadata::links::check_level(&request.definition, self.broker.level())
            .map_err(PeerRejection::impossible)?;
        check_definition(&request.definition).map_err(PeerRejection::impossible)?;
        check_patterns(&request.definition)?;
        let dialer = Arc::clone(&self.dialer.lock());
        let client = remote::new_client(&self.broker, dialer, &self.memory, &request.definition);
        let check_versions = if request.definition.is_push() {
            push::check_versions
        } else {
            pull::check_versions
        };
        let probe = timeout(self.broker.runtime(), PROBE_TIMEOUT, async {
            let cluster = client.metadata(Some(&[]), false).await?;
            let connection = client.any_connection().await?;
            check_versions(&connection).map(|()| (cluster, connection.is_highwater()))
        });
        let (remote_cluster_id, failure) = match probe.await {
            Some(Ok((_, false))) if !request.definition.down().is_empty() => {
                return Err(PeerRejection::impossible(crate::down::NEEDS_HIGHWATER));
            }
            Some(Ok((cluster, _))) => (Some(remote::cluster_id(&cluster)), None),
            Some(Err(error)) if error.is_transient() => (None, Some(error.to_string())),
            Some(Err(error)) => return Err(PeerRejection::impossible(error)),
            None => (
                None,
                Some(format!("no response within {} s", PROBE_TIMEOUT.as_secs())),
            ),
        };
        self.call_controller(PutLink {
            request,
            remote_cluster_id,
        })
        .await?;
        Ok(LinkAdded { failure })
    }

    /// The status of each of `links` in the whole cluster.
    pub(crate) async fn describe(&self, links: &[Arc<Link>]) -> Vec<LinkStatus> {
        let metadata = self.broker.metadata();
        let router = Router::shared(Arc::clone(&self.broker));
        let calls = {
            let state = metadata.state();
            let others = state
                .brokers()
                .filter(|other| other.id != metadata.broker() && !other.fenced);
            Vec::from_iter(
                others.map(|other| router.call(other.id, DescribeLocalLinks {}, STATUS_TIMEOUT)),
            )
        };
        let responses = join_all(calls).await.into_iter();
        let mut reports = Vec::from_iter(
            responses
                .flatten()
                .flatten()
                .flatten()
                .chain(self.statuses()),
        );
        reports.sort_by_key(|report| report.broker);

        let state = metadata.state();
        let status_of = |link: &Arc<Link>| LinkStatus {
            definition: link.definition.without_secrets(),
            remote_cluster_id: link.remote_cluster_id.clone(),
            partition_count: state
                .linked_topics(link)
                .map(|topic| topic.partitions.len() as u32)
                .sum(),
            is_restricted: false,
            brokers: reports
                .extract_if(.., |report| report.name == link.definition.name)
                .collect(),
        };
        links.iter().map(status_of).collect()
    }

    async fn call_controller<R: Request>(&self, request: R) -> Response<R> {
        let response = self.broker.call_controller(request, COMMAND_TIMEOUT).await;
        response.map_err(PeerRejection::unavailable)?
    }

    async fn call_leader<R: Request>(&self, key: TopicIdPartition, request: R) -> Response<R> {
        let router = Router::shared(Arc::clone(&self.broker));
        router.call_leader(key, request, RESPONSE_TIMEOUT).await
    }

    fn named(&self, name: &str) -> Result<Arc<Link>, PeerRejection> {
        let link = self.broker.metadata().state().links().named(name).cloned();
        link.ok_or_else(|| PeerRejection::impossible(LinkError::Unknown(name.to_owned())))
    }

    fn running(&self, name: &str) -> Result<Arc<LinkContext>, PeerRejection> {
        let context = self.context(self.named(name)?.id);
        context.ok_or_else(|| PeerRejection::unavailable("the broker is starting or stopping"))
    }

    fn partition_of(&self, request: &SkipLinkRecord) -> Result<TopicIdPartition, PeerRejection> {
        let SkipLinkRecord {
            topic, partition, ..
        } = request;
        let state = self.broker.metadata().state();
        let key = state
            .topic(topic)
            .map(|topic| TopicIdPartition::new(topic.id, *partition));
        key.filter(|key| state.partition_by_id(*key).is_some())
            .ok_or_else(|| {
                PeerRejection::impossible(format!("there is no partition {topic}-{partition}"))
            })
    }
}

/// Rejects what MirrorMaker's users type for all names. A stored link may have such a pattern.
fn check_patterns(definition: &LinkDefinition) -> Result<(), PeerRejection> {
    let groups = match &definition.direction {
        LinkDirection::Pull { groups, .. } => Some(("--groups", groups)),
        LinkDirection::Push { .. } => None,
    };
    for (option, patterns) in groups.into_iter().chain([("--topics", &definition.topics)]) {
        let is_regex = |pattern: &&str| {
            [".*", ".+", "^.*"]
                .iter()
                .any(|all| pattern.starts_with(all))
        };
        if let Some(pattern) = patterns.including().find(is_regex) {
            return Err(PeerRejection::impossible(format!(
                "{option} takes no regular expression, so {pattern:?} does not mean any name. Write * \
                 for any text"
            )));
        }
    }
    Ok(())
}

/// Like [`commit_rejection`], but a [`LinkError`] is for the operator and is not retried.
pub(crate) fn link_rejection(error: CommitError<LinkError>) -> PeerRejection {
    match error {
        CommitError::Rejected(error) => PeerRejection::impossible(error),
        error => commit_rejection(error),
    }
}
