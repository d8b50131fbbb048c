//! Logs topics that were rejected at a resource limit. A Metadata response has no error message, so
//! for auto-creation the log is the only place that names the limit.

use std::sync::Arc;

use highwater_metadata::state::{CreateTopicError, NewTopic, Topic};
use highwater_runtime::warn;

use crate::Broker;

impl Broker {
    /// Logs the first of `topics` that was rejected at a resource limit, according to `results`.
    pub fn log_capacity_errors(
        &self,
        topics: &[NewTopic],
        results: &[Result<Arc<Topic>, CreateTopicError>],
    ) {
        for (topic, result) in topics.iter().zip(results) {
            if let Err(CreateTopicError::Capacity(error)) = result
                && self.capacity_log.allows(self.runtime.mono())
            {
                let name = &topic.name;
                warn!(self.runtime, topic = %name, "cannot create topic {name}: {error}");
            }
        }
    }
}
