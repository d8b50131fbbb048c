//! Changes of a topic's `durability`. A replica acknowledges records before the fsync only while its
//! log has the file `unsynced-acks`, from which the next startup learns of a possible loss.

use crate::replica_state::ReplicaState;

impl ReplicaState {
    /// Brings `config.fsync` and the file in line with the topic's setting, as far as the syncs so far
    /// allow. Called after a change of the settings and after each sync.
    pub(crate) fn update_durability(&mut self) {
        if !self.lifecycle.is_online() {
            return;
        }
        if self.topic_needs_fsync {
            // The file stays until lost records are refetched. A leader has reported their loss.
            if !self.has_lost_records() || self.role.is_leader() {
                self.log.end_unsynced_acks();
            }
        } else if self.config.fsync && self.log.allow_unsynced_acks() && self.flush_write_buffer() {
            // From now on an acknowledged record may be only in the page cache, never only in this process.
            self.config.fsync = false;
            self.log.set_journal(None);
        }
    }

    /// Whether the records that the disk has lost may have been acknowledged before their fsync. The
    /// other replicas may then have lost them too, whatever the topic's setting is now.
    pub(crate) fn may_have_lost_unsynced_acks(&self) -> bool {
        self.has_lost_records() && (!self.topic_needs_fsync || self.log.may_have_unsynced_acks())
    }

    /// Asserts that only a replica of a `durability=replicated` topic acknowledges records before the
    /// fsync, and only with the file.
    pub(crate) fn check_durability(&self) {
        let (needs_fsync, has_file) = (self.topic_needs_fsync, self.log.may_have_unsynced_acks());
        assert!(
            self.config.fsync || (!needs_fsync && has_file),
            "{} acknowledges before the fsync: needs_fsync={needs_fsync}, has_file={has_file}",
            self.name()
        );
    }
}
