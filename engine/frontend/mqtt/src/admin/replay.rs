//! Reads stored messages for a user without a subscription, with the rights that a replay needs.

use std::cell::Cell;
use std::ops::{ControlFlow, Range};

use highwater_broker::access::{BROWSER_CLIENT_ID, BrowseError, ReadFailure, Router};
use highwater_metadata::acl::Identity;
use highwater_protocol_admin::history::HistoryEntry;
use highwater_protocol_mqtt::topic;
use highwater_record::HeadersBuilder;
use highwater_runtime::task::LocalBoxFuture;
use highwater_types::{Offset, TopicIdPartition};

use crate::context::authorization::{AclCache, history_start_ms};
use crate::delivery::filtered;
use crate::filter::is_replay;
use crate::frontend::MqttFrontend;
use crate::mapping::has_expired;
use crate::mapping::source::RecordMapper;

/// The number of filters of one reader. Each message is compared with all of them.
const FILTERS_MAX: usize = 64;

/// Reads the messages that match some filters and that one user may receive.
pub struct StoredMessages<'a> {
    frontend: &'a MqttFrontend,
    who: &'a Identity,
    filters: Vec<&'a str>,
    acls: AclCache,
}

impl MqttFrontend {
    /// A reader for one request.
    ///
    /// # Errors
    /// [`BrowseError::Invalid`], or [`BrowseError::Denied`] unless `who` may replay all `filters`.
    pub fn stored_messages<'a>(
        &'a self,
        who: &'a Identity,
        filters: &'a [String],
    ) -> Result<StoredMessages<'a>, BrowseError> {
        if !(1..=FILTERS_MAX).contains(&filters.len()) {
            let why = format!("Give 1 to {FILTERS_MAX} filters.");
            return Err(BrowseError::Invalid(why));
        }
        self.check_may_read_history(who)?;
        let acls = AclCache::new(&self.ctx);
        for filter in filters {
            let is_text =
                filter.len() <= u16::MAX.into() && topic::as_string(filter.as_bytes()).is_some();
            let is_plain = !topic::is_shared(filter) && !is_replay(filter);
            if !is_text || !topic::is_valid_filter(filter) || !is_plain {
                let why = "A filter is not empty, has + only as a whole level and # only as the last one, and \
                           begins with neither $share nor $replay.";
                return Err(BrowseError::Invalid(why.to_owned()));
            }
            let replay = format!("$replay/earliest/{filter}");
            if !acls.may_subscribe((who, BROWSER_CLIENT_ID), &replay) {
                return Err(BrowseError::Denied(format!(
                    "The ACLs do not allow {} to subscribe to all of {filter}. Narrow the filter, or ask an \
                     operator for this right.",
                    who.principal()
                )));
            }
        }
        Ok(StoredMessages {
            frontend: self,
            who,
            filters: filters.iter().map(String::as_str).collect(),
            acls,
        })
    }
}

impl StoredMessages<'_> {
    /// The partitions that may have such messages.
    #[must_use]
    pub fn partitions(&self) -> Vec<TopicIdPartition> {
        let state = self.frontend.ctx.broker.metadata().state();
        let mut partitions = Vec::new();
        for (topic, history) in state.mapped_topics() {
            if filtered::may_match(&history, &self.filters) {
                let indexes = 0..topic.partitions.len() as u32;
                partitions.extend(indexes.map(|index| TopicIdPartition::new(topic.id, index)));
            }
        }
        partitions
    }

    /// The time before which the user gets no messages, in ms since 1970.
    #[must_use]
    pub fn start_ms(&self) -> Option<i64> {
        history_start_ms(&self.frontend.ctx.security, self.who)
    }

    /// Passes the messages of the first part of the committed `offsets` to `visit`, until that breaks.
    /// Returns the offset at which to continue.
    ///
    /// # Errors
    /// [`ReadFailure`].
    pub fn read<'a>(
        &'a self,
        router: &'a Router,
        partition: TopicIdPartition,
        offsets: &'a Range<Offset>,
        visit: &'a mut dyn FnMut(HistoryEntry<'_>) -> ControlFlow<()>,
    ) -> LocalBoxFuture<'a, Result<Offset, ReadFailure>> {
        Box::pin(async move {
            let records = filtered::read(router, partition, offsets.clone(), &self.filters).await?;
            let (broker, has_logged) = (router.broker(), Cell::new(false));
            let mut mapper = RecordMapper::new(broker, partition).with_backlog();
            let client = ((self.who, BROWSER_CLIENT_ID), &has_logged);
            let may_receive = |name: &str| {
                self.filters
                    .iter()
                    .any(|filter| topic::matches(filter, name))
                    && self.acls.may_receive(client, name, partition.topic)
            };
            let frames = records.frames();
            let frames = frames.take_while(|frame| frame.offset < offsets.end);
            let mut properties = HeadersBuilder::default();
            for (offset, message) in mapper.messages(frames) {
                if !may_receive(message.topic) || has_expired(broker, &message) {
                    continue;
                }
                properties.start(&[]);
                message.visit_user_properties(|name, value| {
                    properties.push(&[name.as_bytes()], value.as_bytes());
                });
                let entry = HistoryEntry {
                    offset,
                    timestamp: message.timestamp,
                    name: Some(message.topic.as_bytes()),
                    value: Some(message.payload),
                    headers: properties.finish(),
                };
                if visit(entry).is_break() {
                    return Ok(offset.plus(1));
                }
            }
            Ok(records.end().min(offsets.end))
        })
    }
}
