//! Reads the stored messages of a range of time, in time order, as rows or as a chart (ADR 59).
//!
//! It is a blocking client, which runs in `highwater history` and on a thread of the HTTP API.
//!
//! ```text
//!  leaders --pages--> stream: first the lowest time of every page, then the pages in that order
//!                       '--> sorter --> messages: decodes --> rows | chart
//! ```

#![forbid(unsafe_code)]

mod chart;
mod error;
mod fields;
mod lookup;
mod messages;
mod pages;
mod rows;
mod sorter;
mod stream;

pub use chart::{Chart, chart};
pub use error::HistoryError;
pub use highwater_protocol_admin::history::{HistoryQuery, HistorySource, Refusal};
pub use lookup::{ClientLookup, registry_message};
pub use messages::Reader;
pub use rows::{Export, RowFormat, Summary};
pub use stream::{Phase, Progress};
