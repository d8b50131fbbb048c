//! The subscriptions of one stored session. Each has a record of its own, so that a SUBSCRIBE
//! writes only its own filters.

use std::sync::Arc;

use bytes::{BufMut, Bytes, BytesMut};
use highwater_types::SessionKey;

use super::usage::subscription_bytes;
use crate::coding::put_bytes;

/// The encoded value of each topic filter, sorted by filter. Most sessions have very few, for which
/// a map would take several times the memory.
#[derive(Debug, Default)]
pub(super) struct Subscriptions {
    all: Vec<(Arc<str>, Box<[u8]>)>,
    /// The sum of [`subscription_bytes`].
    pub(super) bytes: usize,
}

impl Subscriptions {
    pub(super) fn get(&self, filter: &str) -> Option<&[u8]> {
        self.find(filter).ok().map(|at| &*self.all[at].1)
    }

    /// Adds, replaces or removes a subscription. Returns whether that is a change.
    pub(super) fn set(
        &mut self,
        key: &SessionKey,
        filter: &Arc<str>,
        value: Option<&[u8]>,
    ) -> bool {
        self.bytes -= subscription_bytes(key, filter, self.get(filter));
        self.bytes += subscription_bytes(key, filter, value);
        match (self.find(filter), value) {
            (Ok(at), Some(value)) if *self.all[at].1 != *value => self.all[at].1 = value.into(),
            (Ok(at), None) => {
                self.all.remove(at);
                self.all.shrink_to(2 * self.all.len());
            }
            (Err(at), Some(value)) => {
                self.all.reserve_exact(usize::from(self.all.is_empty()));
                self.all.insert(at, (Arc::clone(filter), value.into()));
            }
            _ => return false,
        }
        true
    }

    pub(super) fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&Arc<str>, &[u8])> {
        self.all.iter().map(|(filter, value)| (filter, &**value))
    }

    pub(super) fn into_filters(self) -> impl Iterator<Item = Arc<str>> {
        self.all.into_iter().map(|(filter, _)| filter)
    }

    /// `count u32 | (filter bytes | value)*`, or no bytes if there are no subscriptions.
    pub(super) fn encode(&self) -> Bytes {
        let mut out = BytesMut::new();
        if !self.is_empty() {
            out.put_u32(self.all.len() as u32);
        }
        for (filter, value) in &self.all {
            put_bytes(&mut out, filter.as_bytes());
            out.put_slice(value);
        }
        out.freeze()
    }

    fn find(&self, filter: &str) -> Result<usize, usize> {
        self.all.binary_search_by(|(it, _)| (**it).cmp(filter))
    }
}
