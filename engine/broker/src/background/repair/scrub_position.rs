//! How far the scrub has come. It is kept in the index store, so that a restart continues the round.
//!
//! ```text
//! began_ms i64 | found corruption u8 | ended_ms i64? | the last verified segment (topic, partition, number)?
//! ```
//! Without the entry, a new round begins.

use highwater_protocol_peer::{Field, Input, Output, encoded};
use highwater_runtime::{Kv, KvOp};
use highwater_types::{SegmentNo, TopicIdPartition};

/// Shorter than the key of any index entry.
const KEY: &[u8] = b"scrub";

encoded! {
    /// The current or the last round. Times are in ms since the Unix epoch.
    #[derive(Clone, Debug, Default, PartialEq, Eq)]
    pub struct ScrubPosition {
        pub began_ms: i64,
        pub has_found_corruption: bool,
        /// When the last complete round ended.
        pub ended_ms: Option<i64>,
        /// Segments are verified in this order. `None` between two rounds.
        pub verified: Option<(TopicIdPartition, SegmentNo)>,
    }
}

impl ScrubPosition {
    pub(super) fn load(kv: Option<&Kv>) -> Option<Self> {
        Input::decode(kv?.get(KEY).ok()??, Field::take).ok()
    }

    /// After an error or a crash, some segments are verified again.
    pub(super) fn store(&self, kv: Option<&Kv>) {
        let mut out = Output::new();
        self.put(&mut out);
        let (key, value) = (KEY.into(), out.into_parts().concat().into());
        if let Some(kv) = kv {
            let _ = kv.write(&[KvOp::Put { key, value }]);
        }
    }
}
