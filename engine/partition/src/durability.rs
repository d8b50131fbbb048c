//! Changes of a topic's `durability`. A replica acknowledges records before the fsync only while its
//! log has the file `unsynced-acks`, from which the next startup learns of a possible loss.

use crate::replica_state::ReplicaState;

impl ReplicaState {
    /// Brings `config.fsync` and the file in line with the topic's setting, as far as the syncs so far
    /// allow. Called after a change of the settings and after each sync.
    pub(crate) fn update_durability(&mut self) {
        let is_online = self.lifecycle.is_online();
        if self.topic_needs_fsync {
            self.config.fsync = true;
            if is_online {
                self.log.end_unsynced_acks();
            }
        } else if self.config.fsync && is_online && self.log.allow_unsynced_acks() {
            self.config.fsync = false;
            self.log.set_journal(None);
        }
    }
}
