//! Reads and writes records, and shows the MQTT state, of the whole cluster from any broker.
//!
//! The requests and the fields of the results are specified in `docs/users/http.md`.
//!
//! | module | responsibility |
//! |---|---|
//! | `records` | finds the positions at the leaders, reads from them, waits, and produces |
//! | `scan`, `partition_scan` | decide what to read next, and merge the partitions; no I/O |
//! | `cursor` | the positions between two requests, as text |
//! | `record_view` | a stored record as a Kafka consumer and as an MQTT subscriber get it |
//! | `mqtt` | publishes, sessions and the topic tree |
//! | `history` | the newest messages of one MQTT topic name |

mod cursor;
#[cfg(debug_assertions)]
pub mod fuzz;
mod history;
mod mqtt;
mod partition_scan;
mod record_view;
mod records;
mod scan;

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use highwater_broker::Security;
use highwater_broker::access::Router;
use highwater_broker::audit::{Change, Outcome};
use highwater_frontend_mqtt::PublishedNames;
use highwater_metadata::acl::{Identity, Operation, ResourceType};
use highwater_runtime::task::Semaphore;
use highwater_types::Offset;
use serde::Serialize;

pub use highwater_broker::access::BrowseError;
pub use highwater_frontend_kafka::SingleRecord;
pub use highwater_frontend_mqtt::{
    Coverage, SessionList, SessionView, SingleMessage, SubscriptionView,
};
pub use history::{HistoryEntry, HistoryView};
pub use mqtt::{ChildView, SubscriberView, TreeView};
pub use record_view::{
    BytesView, DecodedSearch, DecodedView, HeaderView, KafkaView, MqttView, PropertyView,
    RecordView,
};
pub(crate) use records::find_topic;

use crate::Server;

/// The maximum `limit` of every request.
pub const LIMIT_MAX: u32 = 500;

/// How many requests scan at once, which bounds their memory. The others wait, and their
/// users are served in turn.
const SCANS_MAX: usize = 4;

/// Where a read starts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Seek {
    /// At this offset in each partition, or at the nearer end of a log that does not have it.
    Offset(u64),
    /// After the last committed record.
    End,
    /// So that the last `limit` records are returned.
    Latest,
    /// At the first record with at least this timestamp, in ms.
    Time(i64),
    /// Where the response with this [`RecordPage::cursor`] ended.
    Cursor(String),
    /// So that the last `limit` records before this [`RecordPage::older`] are returned.
    Before(String),
}

/// A request for records.
#[derive(Clone, Debug)]
pub struct RecordQuery {
    /// The topic's name.
    pub topic: String,
    /// `None` for all partitions, or for those of the cursor.
    pub partition: Option<u32>,
    /// Where to start.
    pub seek: Seek,
    /// Only records whose key, value or Kafka headers contain this text.
    pub filter: String,
    /// The maximum number of records: 1 to [`LIMIT_MAX`].
    pub limit: u32,
    /// How long to wait if there is no record: at most 10 seconds.
    pub wait: Duration,
    /// Whether to skip older records if more than `limit` are waiting.
    pub is_tail: bool,
    /// Whether values are truncated at 16 MiB instead of 16 KiB.
    pub is_full: bool,
}

/// The response to a [`RecordQuery`].
#[derive(Debug, Default, Serialize)]
pub struct RecordPage {
    /// In offset order within each partition.
    pub records: Vec<RecordView>,
    /// For [`Seek::Cursor`].
    pub cursor: String,
    /// For [`Seek::Before`]. `None` after [`Seek::Cursor`], and if there is no older record.
    pub older: Option<String>,
    /// Whether the cursor is at the end of every available partition.
    pub is_at_end: bool,
    /// How many records were examined.
    pub scanned: u64,
    /// How many offsets after the starting point were deleted, or were passed over because of
    /// [`RecordQuery::is_tail`]. If [`Seek::Latest`] or [`Seek::Before`] returns fewer records than
    /// the limit, how many older offsets it did not search.
    pub skipped: u64,
    /// The partitions that could not be read. The cursor keeps their positions.
    pub unavailable_partitions: Vec<u32>,
}

/// Where a record was stored.
#[derive(Debug, PartialEq, Eq, Serialize)]
pub struct Written {
    /// The Kafka topic; `None` if the user lacks DESCRIBE on it.
    pub topic: Option<String>,
    /// The partition.
    pub partition: u32,
    /// The offset.
    pub offset: u64,
    /// Why no MQTT subscriber gets the record, although its topic is for MQTT messages.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
}

/// Reads and writes records, publishes, and shows the MQTT state, with the rights of `who`. It has
/// peer connections of its own, so that large reads do not delay heartbeats.
pub struct Browser {
    server: Server,
    router: Rc<Router>,
    scans: Semaphore,
    published: PublishedNames,
    /// Spreads the records without a key over the partitions.
    keyless_count: Cell<usize>,
}

impl Server {
    /// Creates a browser that belongs to the calling core, whose event loop must be running.
    pub fn browser(&self) -> Browser {
        Browser {
            server: self.clone(),
            router: Router::new(self.broker.clone()),
            scans: Semaphore::new(SCANS_MAX),
            published: PublishedNames::new(&self.broker),
            keyless_count: Cell::new(0),
        }
    }
}

impl Browser {
    /// Records a write in the audit log, with its partition and offset but without its content.
    fn audit(
        &self,
        who: &Identity,
        action: &'static str,
        resource: (&'static str, &str),
        written: Result<(u32, Offset), &BrowseError>,
    ) {
        let outcome = match written {
            Ok(_) => Outcome::Success,
            // The authorizer has recorded the denial.
            Err(BrowseError::Denied(_)) => return,
            Err(BrowseError::OutcomeUnknown(why)) => Outcome::Unknown(why.clone()),
            Err(error) => Outcome::Failed(error.to_string()),
        };
        let place =
            written.map(|(partition, offset)| format!("partition={partition}, offset={offset}"));
        let details = &place.unwrap_or_default();
        self.server.security.audit().change(
            who,
            &Change {
                action,
                resource,
                details,
                outcome,
            },
        );
    }

    fn authorize(
        &self,
        who: &Identity,
        operation: Operation,
        resource: (ResourceType, &str),
    ) -> Result<(), BrowseError> {
        authorize(&self.server.security, who, operation, resource)
    }
}

/// Checks the ACLs, and logs a denial.
///
/// # Errors
/// [`BrowseError::Denied`].
pub fn authorize(
    security: &Security,
    who: &Identity,
    operation: Operation,
    (kind, name): (ResourceType, &str),
) -> Result<(), BrowseError> {
    let authorizer = security.authorizer();
    let decision = authorizer.authorize(who, operation, kind, name);
    if security.enforce(who, operation, (kind, name), decision) {
        Ok(())
    } else {
        Err(denied(who, operation, (kind, name)))
    }
}

fn denied(who: &Identity, operation: Operation, (kind, name): (ResourceType, &str)) -> BrowseError {
    BrowseError::Denied(format!(
        "The ACLs do not allow {} on {}:{name} to {}. Ask an operator for this right.",
        operation.name().to_uppercase(),
        kind.name(),
        who.principal()
    ))
}

fn check_limit(limit: u32) -> Result<(), BrowseError> {
    let invalid = || BrowseError::Invalid(format!("The limit must be 1 to {LIMIT_MAX}."));
    (1..=LIMIT_MAX)
        .contains(&limit)
        .then_some(())
        .ok_or_else(invalid)
}
