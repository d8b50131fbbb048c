//! Messages that a session knows only by their offsets: those that it must send again after a
//! reconnect, those of an imported queue, and those that a shared subscription has assigned to it.

use std::collections::VecDeque;

use highwater_types::Knob;

use super::queue::QueuedSet;
use crate::session::Reference;

/// At most this many messages are read at once.
const LOAD_MAX: Knob<usize> = Knob::new("mqtt.reference.load.count", 256);

/// A session's references in the order of sending. Resends come first, and then imported ones.
#[derive(Debug, Default)]
pub(crate) struct References {
    pub(crate) pending: VecDeque<Reference>,
    /// The messages of the first of `pending`, one delivery for each.
    pub(crate) loaded: Option<QueuedSet>,
}

impl References {
    /// The references to read next; none if messages are loaded.
    pub(crate) fn to_load(&self) -> Vec<Reference> {
        let count = if self.loaded.is_none() {
            LOAD_MAX.get()
        } else {
            0
        };
        self.pending.iter().take(count).copied().collect()
    }

    /// Whether no message was sent or removed since `references` were taken for reading.
    pub(crate) fn starts_with(&self, references: &[Reference]) -> bool {
        self.loaded.is_none() && self.pending.iter().take(references.len()).eq(references)
    }

    /// Removes the assignments of `member` that were never sent.
    pub(crate) fn remove_member(&mut self, member: u64) {
        self.loaded = None;
        self.pending
            .retain(|it| it.is_resend() || it.ticket.is_none_or(|it| it.member != member));
    }
}
