//! Logs topics that were rejected at a resource limit. A Metadata response has no error message, so
//! for auto-creation the log is the only place that names the limit.

use std::sync::Arc;
use std::time::Duration;

use highwater_metadata::state::{CreateTopicError, NewTopic, Topic};
use highwater_runtime::Runtime;

use crate::Broker;

/// Minimum interval between two log lines: clients retry auto-creation continuously.
const LOG_PAUSE: Duration = Duration::from_secs(10);

impl<R: Runtime> Broker<R> {
    /// Logs the first of `topics` that was rejected at a resource limit, according to `results`.
    pub fn log_capacity_errors(
        &self,
        topics: &[NewTopic],
        results: &[Result<Arc<Topic>, CreateTopicError>],
    ) {
        for (topic, result) in topics.iter().zip(results) {
            if let Err(CreateTopicError::Capacity(error)) = result
                && self
                    .capacity_log
                    .try_log(self.runtime.mono(), LOG_PAUSE)
                    .is_some()
            {
                let name = &topic.name;
                self.runtime
                    .log(format_args!("cannot create topic {name}: {error}"));
            }
        }
    }
}
