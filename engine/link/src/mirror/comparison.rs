//! Finds what the source of a pull link has, this cluster lacks, and the link will not copy.

mod security;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join, join_all};
use highwater_broker::access::message_topics;
use highwater_kafka_client::ClientError;
use highwater_metadata::mapping::{RULES_SETTING, Rules};
use highwater_metadata::settings::{DEAD_LETTER_TOPIC_KEY, DeadLetterConfig};
use highwater_protocol_admin::ListSessions;
use highwater_protocol_admin::links::{Comparison, DescribeLinks, PendingDeletion};
use highwater_protocol_peer::{PeerRejection, Request};
use highwater_runtime::task::timeout;
use highwater_types::{Coverage, LinkDirection, Offset, Omission, StateKind, TopicIdPartition};
use kafka_protocol::messages::DescribeConfigsRequest;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;

use super::groups::{patterns, read_selected};
use super::mirrored_topics::MirroredTopics;
use super::partitions::local_ends;
use super::source::{NAMES_PER_REQUEST, OMITTED, call, error_text, wire};
use super::source_groups::{GroupQuery, SourceGroup, SourceGroups};
use super::source_logs::{Watermark, has_records, source_partitions, watermarks};
use super::{group_settings, retained, settings, topics};
use crate::context::LinkContext;
use crate::remote::{Remote, RemoteView};

/// How long the source may take for its first response, so that a failover does not wait for long.
const CONTACT_TIMEOUT: Duration = Duration::from_secs(5);
/// The limit on the rest, so that the command gets its response.
const COMPARE_TIMEOUT: Duration = Duration::from_secs(15);
const BROKER_RESOURCE: i8 = 4;

/// Why a kind could not be compared.
#[derive(Debug, thiserror::Error)]
enum Unknown {
    /// Asking again would not help.
    #[error("the source denies access. Grant the link's user {0}")]
    Denied(&'static str),
    /// It ends by itself, or the link's status says why not.
    #[error("{0} are not copied yet")]
    Pending(&'static str),
    #[error(transparent)]
    Client(#[from] ClientError),
    #[error("{0}")]
    Failed(String),
}

/// What is missing of one kind.
type Found = Result<Vec<Omission>, Unknown>;

/// The source and this cluster, as one comparison sees them.
struct Comparer<'a> {
    context: &'a LinkContext,
    view: RemoteView,
    mirrored: MirroredTopics,
    /// The selected groups; `None` if the link selects none.
    groups: Option<SourceGroups>,
    is_standby: bool,
    starts: BTreeMap<TopicIdPartition, Starts>,
}

/// The log start offsets of a mirrored partition. That of the source is limited to the local end.
struct Starts {
    source: Offset,
    local: Offset,
}

/// Handles `CompareLink`.
///
/// # Errors
/// If the source does not respond, or fails a request that it may serve later.
pub(crate) async fn compare(context: &Arc<LinkContext>) -> Result<Comparison, PeerRejection> {
    if context.link().is_some_and(|link| link.definition.is_push()) {
        return Err(PeerRejection::impossible("only a pull link has a source"));
    }
    let (runtime, remote) = (context.runtime(), Remote::new(context));
    let failed = |why: &dyn std::fmt::Display| {
        PeerRejection::impossible(format!(
            "the source cannot be compared with this cluster: {why}"
        ))
    };
    let view = timeout(
        runtime,
        CONTACT_TIMEOUT,
        Box::pin(topics::discover(context, &remote)),
    );
    let view = view.await.ok_or_else(|| failed(&"it does not respond"))?;
    let compared = async {
        let view = view.map_err(|error| failed(&error))?;
        let mirrored = MirroredTopics::of(&context.broker.metadata().state(), context.id);
        let groups = match patterns(&view.link).including().next() {
            Some(_) => Some(read_selected(context, &view, &mirrored, false).await),
            None => None,
        };
        let is_standby = is_standby(&view).await.map_err(|error| failed(&error))?;
        let comparer = Comparer {
            starts: starts(context, &view, &mirrored).await,
            context,
            view,
            mirrored,
            groups,
            is_standby,
        };
        comparer.compare_all().await.map_err(|error| failed(&error))
    };
    let compared = timeout(runtime, COMPARE_TIMEOUT, Box::pin(compared)).await;
    compared.unwrap_or_else(|| Err(failed(&"it responds too slowly")))
}

impl Comparer<'_> {
    async fn compare_all(&self) -> Result<Comparison, Unknown> {
        let mut comparison = Comparison {
            is_standby: self.is_standby,
            deletions: self.pending_deletions(),
            ..Comparison::default()
        };
        let method = comparison.method();
        let kinds = StateKind::ALL.into_iter();
        let kinds = kinds.filter(|kind| method.coverage(*kind) != Coverage::Absent);
        let found = join_all(kinds.clone().map(|kind| Box::pin(self.compare(kind)))).await;
        for (kind, found) in kinds.zip(found) {
            match found {
                Ok(missing) => comparison.missing.extend(missing),
                Err(why @ (Unknown::Denied(_) | Unknown::Pending(_))) => {
                    (comparison.unknown).push(Omission::new(kind, why.to_string()));
                }
                Err(failure) => return Err(failure),
            }
        }
        Ok(comparison)
    }

    async fn compare(&self, kind: StateKind) -> Found {
        match kind {
            StateKind::Records => self.records().await,
            StateKind::GroupOffsets => self.unselected_groups(kind, false).await,
            StateKind::ShareGroups => self.unselected_groups(kind, true).await,
            StateKind::GroupSettings => self.group_settings().await,
            StateKind::Sessions => self.sessions().await,
            StateKind::Users => self.users().await,
            StateKind::Acls => self.acls().await,
            StateKind::Quotas => self.quotas().await,
            StateKind::MappingRules => self.rules().await,
            StateKind::Bridges => self.bridges().await,
            StateKind::Links => self.links().await,
            StateKind::RetainedMessages => match retained::gaps(self.context, &self.mirrored).await
            {
                Ok(gaps) if gaps.is_empty() => Ok(Vec::new()),
                _ => Err(Unknown::Pending("those without a mirrored record")),
            },
            // The link copies these, and a promotion completes that.
            StateKind::Transactions | StateKind::Deletions | StateKind::TopicSettings => {
                Ok(Vec::new())
            }
            // Two clusters always differ in their listeners and directories.
            StateKind::BrokerSettings => Ok(Vec::new()),
        }
    }

    fn pending_deletions(&self) -> Vec<PendingDeletion> {
        let metadata = self.context.broker.metadata();
        let (state, direction) = (metadata.state(), &self.view.link.definition.direction);
        let follows = matches!(
            direction,
            LinkDirection::Pull {
                follows_deletions: true,
                ..
            }
        );
        let pending = (self.starts.iter()).filter(|(_, it)| follows && it.source > it.local);
        let pending = pending.filter_map(|(key, starts)| {
            let topic = state.topic_by_id(key.topic)?;
            (metadata.topic_settings(topic).cleanup_policy.delete).then(|| PendingDeletion {
                topic: topic.name.to_string(),
                partition: key.partition,
                start: starts.local,
                end: starts.source,
            })
        });
        pending.collect()
    }

    async fn records(&self) -> Found {
        let (view, broker) = (&self.view, &self.context.broker);
        let definition = &view.link.definition;
        let is_left_out = |name: &&String| {
            definition.selects_topic(name)
                && !definition.would_mirror(name, message_topics::includes(broker, name))
                && self.mirrored.get(name).is_none()
        };
        let mut left_out = Vec::new();
        for (name, topic) in view
            .cluster
            .topics
            .iter()
            .filter(|(name, _)| is_left_out(name))
        {
            let is_used = has_records(&view.client, topic).await;
            left_out.extend(is_used.map_err(Unknown::Failed)?.then_some(name));
        }
        let state = broker.metadata().state();
        let shortened = self.starts.iter().filter(|(_, it)| it.source < it.local);
        let shortened = shortened.map(|(key, _)| state.partition_name(*key));
        let omissions = [
            Omission::of_names(
                StateKind::Records,
                left_out,
                " would store MQTT messages here, so * does not select it. Add its name to --topics, \
                 or exclude it with !",
            ),
            Omission::of_names(
                StateKind::Records,
                shortened,
                ": this cluster's retention has deleted records that the source still has",
            ),
        ];
        Ok(omissions.into_iter().flatten().collect())
    }

    /// A group that `--groups` excludes is left out on purpose.
    async fn unselected_groups(&self, kind: StateKind, is_share: bool) -> Found {
        let patterns = patterns(&self.view.link);
        let query = GroupQuery {
            selects: &|name| !patterns.matches(name) && !patterns.excludes(name),
            named: BTreeSet::new(),
            is_final: false,
        };
        let read =
            SourceGroups::read(&self.view, &self.mirrored, &query, &self.context.memory).await;
        if let Some(failure) = &read.failure {
            return Err(Unknown::Failed(failure.clone()));
        }
        let is_affected =
            |group: &SourceGroup| group.is_share == is_share && !group.offsets.is_empty();
        let names = (read.groups.iter()).filter(|(_, group)| group.as_ref().is_ok_and(is_affected));
        let rest = " reads these topics at the source. Add it to --groups, or exclude it with !";
        Ok(Vec::from_iter(Omission::of_names(
            kind,
            names.map(|(name, _)| name),
            rest,
        )))
    }

    async fn group_settings(&self) -> Found {
        let Some(groups) = &self.groups else {
            return Ok(Vec::new());
        };
        let read = group_settings::read(self.context, &self.view, groups).await;
        let (read, broker) = (read.map_err(Unknown::Failed)?, &self.context.broker);
        let (metadata, state) = (broker.metadata(), broker.metadata().state());
        let layers = state.layers(metadata.broker(), metadata.statics());
        let (mut differing, mut unreadable, mut without_author) =
            (Vec::new(), Vec::new(), Vec::new());
        for (name, configs) in &read {
            let Some(configs) = configs else {
                unreadable.push(name);
                continue;
            };
            let omitted = state.copy_group_configs(name, configs, &layers).omitted;
            differing.extend(omitted.iter().map(|setting| format!("{setting} of {name}")));
            if DeadLetterConfig::of_group(configs).is_some()
                && broker.settings().security.has_authorizer
                && state.dead_letter_author(name).is_none()
            {
                without_author.push(name);
            }
        }
        // A share group without its settings loses the records that it rejects.
        let is_share =
            |name: &&&String| matches!(groups.groups.get(**name), Some(Ok(it)) if it.is_share);
        let kind = StateKind::GroupSettings;
        let author = format!(
            " has dead letters, which need the rights of a user of this cluster. Set its \
             {DEAD_LETTER_TOPIC_KEY} here again"
        );
        let omissions = [
            Omission::of_names(
                kind,
                differing,
                " is not valid here, or was set differently here",
            ),
            Omission::of_names(kind, without_author, &author),
            Omission::of_names(
                kind,
                unreadable.iter().filter(is_share),
                " cannot be read. Grant the link's user DESCRIBE_CONFIGS on the group",
            ),
        ];
        let missing = Vec::from_iter(omissions.into_iter().flatten());
        if missing.is_empty() && !unreadable.is_empty() {
            return Err(Unknown::Denied("DESCRIBE_CONFIGS on the groups"));
        }
        Ok(missing)
    }

    async fn sessions(&self) -> Found {
        let state = self.context.broker.metadata().state();
        let is_mapped =
            |it: &super::mirrored_topics::MirroredTopic| state.topic_history(it.local.id).is_some();
        if !self.mirrored.iter().any(is_mapped) {
            return Ok(Vec::new());
        }
        let first = self
            .call_admin(&ListSessions {
                after: String::new(),
            })
            .await?;
        let rest = ". These clients must subscribe again, and do not get their backlog";
        let names = first.iter().map(|session| &session.client_id);
        Ok(Vec::from_iter(Omission::of_names(
            StateKind::Sessions,
            names,
            rest,
        )))
    }

    async fn rules(&self) -> Found {
        let rules = self.broker_setting(RULES_SETTING).await?;
        let rules = rules
            .parse::<Rules>()
            .map_err(|error| Unknown::Failed(error.to_string()))?;
        let own = &self.context.broker.settings().mqtt_mapping_rules;
        let is_affected =
            |name: &str| rules.uses(name) && rules.deciding(name) != own.deciding(name);
        if !self
            .mirrored
            .iter()
            .any(|topic| is_affected(&topic.local.name))
        {
            return Ok(Vec::new());
        }
        let lacking = rules
            .as_slice()
            .iter()
            .filter(|it| !own.as_slice().contains(it));
        let mut names = Vec::from_iter(lacking.map(ToString::to_string));
        if names.is_empty() {
            names.push("this cluster has further rules, or another order".to_owned());
        }
        let rest = ". See `highwater map list` in both clusters";
        Ok(Vec::from_iter(Omission::of_names(
            StateKind::MappingRules,
            names,
            rest,
        )))
    }

    async fn bridges(&self) -> Found {
        let bridges =
            highwater_metadata::bridges::parse(&self.broker_setting("mqtt.bridges").await?);
        let bridges = bridges.map_err(|error| Unknown::Failed(error.to_string()))?;
        let own = &self.context.broker.settings().mqtt_bridges;
        let names = bridges.iter().map(|bridge| &bridge.name);
        let names = names.filter(|name| own.iter().all(|bridge| bridge.name != **name));
        let rest = ". Add it here after the promotion";
        Ok(Vec::from_iter(Omission::of_names(
            StateKind::Bridges,
            names,
            rest,
        )))
    }

    /// The source's links that would have to continue here. One that leads here is part of going back.
    async fn links(&self) -> Found {
        let links = self.call_admin(&DescribeLinks { name: None }).await?;
        let state = self.context.broker.metadata().state();
        let lacking = links.iter().filter(|link| {
            link.remote_cluster_id.as_deref() != Some(state.cluster_id())
                && state.links().named(&link.definition.name).is_none()
                && (self.mirrored.iter()).any(|it| link.definition.selects_topic(&it.local.name))
        });
        let names = lacking.map(|link| &link.definition.name);
        let rest = " copies these topics at the source. Add it here after the promotion";
        Ok(Vec::from_iter(Omission::of_names(
            StateKind::Links,
            names,
            rest,
        )))
    }

    /// The value that one broker of the source has for `key`.
    async fn broker_setting(&self, key: &str) -> Result<String, Unknown> {
        let omitted = || Unknown::Failed(OMITTED.to_owned());
        let broker = *self
            .view
            .cluster
            .brokers
            .keys()
            .next()
            .ok_or_else(omitted)?;
        let resource = DescribeConfigsResource::default()
            .with_resource_type(BROKER_RESOURCE)
            .with_resource_name(wire(&broker.to_string()))
            .with_configuration_keys(Some(vec![wire(key)]));
        let request = DescribeConfigsRequest::default().with_resources(vec![resource]);
        let response = call(&self.view.client, broker, &request, 1..=4).await?;
        let result = response.results.first().ok_or_else(omitted)?;
        check(result.error_code, "DESCRIBE_CONFIGS on the cluster")?;
        let values = result.configs.iter();
        let values = BTreeMap::from_iter(values.map(|it| (it.name.as_str(), it.value.as_ref())));
        let value = values.get(key).ok_or_else(omitted)?;
        Ok(value.map(ToString::to_string).unwrap_or_default())
    }

    /// Sends a request that only Highwater serves.
    async fn call_admin<R: Request>(&self, request: &R) -> Result<R::Response, Unknown> {
        let connection = self.view.client.any_connection().await?;
        match crate::remote::call_admin(&connection, request).await? {
            Ok(response) => Ok(response),
            Err(PeerRejection::Denied(_)) => Err(Unknown::Denied("DESCRIBE on the cluster")),
            Err(rejection) => Err(Unknown::Failed(rejection.to_string())),
        }
    }
}

/// Omits the partitions that either cluster does not describe now.
async fn starts(
    context: &Arc<LinkContext>,
    view: &RemoteView,
    mirrored: &MirroredTopics,
) -> BTreeMap<TopicIdPartition, Starts> {
    let partitions = source_partitions(mirrored, &view.cluster);
    let (sources, locals) = join(
        watermarks(&view.client, &partitions, Watermark::LogStart),
        local_ends(context, mirrored.keys().collect()),
    )
    .await;
    let known = locals.iter().filter_map(|(key, local)| {
        let starts = Starts {
            source: local.committed_end.min(*sources.get(key)?.as_ref().ok()?),
            local: context.broker.tiers().log_start(*key, local.start),
        };
        Some((*key, starts))
    });
    known.collect()
}

/// Whether the settings of the selected topics show that the source is a Highwater.
async fn is_standby(view: &RemoteView) -> Result<bool, ClientError> {
    let names = view.cluster.topics.keys().map(String::as_str);
    let names = names.filter(|name| view.link.definition.selects_topic(name));
    let names = Vec::from_iter(names.take(NAMES_PER_REQUEST));
    let described = settings::describe(&view.client, &names).await?;
    Ok(described
        .values()
        .flatten()
        .any(|it| it.is_from_highwater()))
}

/// Checks the error `code` of a request that needs `right`.
fn check(code: i16, right: &'static str) -> Result<(), Unknown> {
    match kafka_protocol::ResponseError::try_from_code(code) {
        None => Ok(()),
        Some(kafka_protocol::ResponseError::ClusterAuthorizationFailed) => {
            Err(Unknown::Denied(right))
        }
        Some(_) => Err(Unknown::Failed(error_text(code))),
    }
}
