//! Counts the retained messages into one level of the topic tree.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::time::Duration;

use bytes::Bytes;
use highwater_runtime::task::yield_now;
use highwater_types::{Offset, TopicId};

use super::{LevelBuilder, Place, TURN_ENTRIES};
use crate::mapping::remaining_seconds;
use crate::peer::TreeQuery;
use crate::retained::RetainedStore;
use crate::retained::index::{Entry, RetainedIndex};

/// The length of a preview, in bytes.
const PREVIEW_BYTES: usize = 256;

/// One query reads about this many bytes for its previews.
const READ_BYTES_MAX: usize = 32 << 20;

/// The progress of one query through the index.
struct Walk<'a, 'q> {
    level: &'a mut LevelBuilder<'q>,
    may_receive: &'a dyn Fn(&str, TopicId) -> bool,
    now_ms: i64,
    limit: usize,
    /// The offset of the path's own message.
    parent: Option<Offset>,
    /// The offsets of the children's own messages.
    children: BTreeMap<String, Offset>,
}

impl Walk<'_, '_> {
    /// Visits one turn of the names from `from` on that start with `prefix`. Returns the last one,
    /// unless there are no more.
    fn turn(&mut self, index: &RetainedIndex, prefix: &str, from: Bound<&str>) -> Option<String> {
        let names = index.range((from, Bound::Unbounded));
        let names = names.take_while(|(name, _)| name.starts_with(prefix));
        for ((name, entry), visited) in names.zip(1..) {
            self.visit(name, entry);
            if visited == TURN_ENTRIES {
                return Some(name.to_owned());
            }
        }
        None
    }

    fn visit(&mut self, name: &str, entry: &Entry) {
        let is_visible = || {
            remaining_seconds(entry.expiry_ms, self.now_ms).is_some()
                && (self.may_receive)(name, entry.source.partition.topic)
        };
        match self.level.add_retained(name, is_visible) {
            Some(Place::Parent) => self.parent = Some(entry.offset),
            Some(Place::Child(level)) if self.children.len() < self.limit => {
                self.children.insert(level.to_owned(), entry.offset);
            }
            _ => {}
        }
    }
}

impl RetainedStore {
    /// Adds the messages that have not expired and for which `may_receive` holds to `level`.
    /// Returns `None` if some are missing, because `deadline` has passed or this broker does not
    /// have the index.
    pub(crate) async fn browse(
        &self,
        query: &TreeQuery,
        may_receive: &dyn Fn(&str, TopicId) -> bool,
        level: &mut LevelBuilder<'_>,
        deadline: Duration,
    ) -> Option<()> {
        let copier = self.local_copier().ok().filter(|it| it.is_current())?;
        let runtime = copier.runtime();
        let mut walk = Walk {
            level,
            may_receive,
            now_ms: runtime.wall_ms(),
            limit: query.limit as usize,
            parent: None,
            children: BTreeMap::new(),
        };
        let mut prefix = String::new();
        if let Some(path) = query.path.as_deref() {
            prefix = format!("{path}/");
            copier.read_index(&mut |index| {
                let own = index.range((Bound::Included(path), Bound::Included(path)));
                own.for_each(|(name, entry)| walk.visit(name, entry));
            })?;
        }
        // A name is never less than its level.
        let first = format!("{prefix}{}", query.after.as_deref().unwrap_or_default());
        let mut last: Option<String> = None;
        loop {
            copier.read_index(&mut |index| {
                let from = (last.as_deref()).map_or(Bound::Included(&*first), Bound::Excluded);
                last = walk.turn(index, &prefix, from);
            })?;
            if last.is_none() || runtime.mono() >= deadline {
                break;
            }
            yield_now().await;
        }
        // A message is missing if it was superseded and compacted meanwhile.
        if let Some(offset) = walk.parent {
            let records = copier.read_batch(offset).await?;
            walk.level.message = Some(Bytes::copy_from_slice(records.frame_at(offset)?.1));
        }
        let mut read_bytes = 0;
        for (name, offset) in walk.children {
            let Some(child) = walk.level.child(&name) else {
                continue;
            };
            if read_bytes >= READ_BYTES_MAX || runtime.mono() >= deadline {
                return None;
            }
            let records = copier.read_batch(offset).await?;
            read_bytes += records.stored_len();
            let payload = records.frame_at(offset)?.0.value?;
            let start = Bytes::copy_from_slice(&payload[..payload.len().min(PREVIEW_BYTES)]);
            child.preview = Some((payload.len() as u32, start));
            drop(records);
            yield_now().await;
        }
        last.is_none().then_some(())
    }
}
