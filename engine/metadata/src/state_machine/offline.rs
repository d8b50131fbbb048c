//! Reads the metadata of a data directory without starting a quorum, for tools and startup checks.

use std::sync::Arc;

use highwater_quorum::{OpenError as ReadStateError, read_log};
use highwater_runtime::Disk;
use highwater_types::{BrokerId, LevelRange};

use super::MetadataStateMachine;
use crate::MetadataState;

/// Reads the metadata in a data directory without modifying it, for inspection, even while a broker
/// is running. Returns `None` if there is no metadata. The latest changes may be
/// uncommitted.
///
/// # Errors
/// [`ReadStateError`], which names the file, or a level above [`LevelRange::RELEASED`].
pub fn read_state(disk: &Disk) -> Result<Option<Arc<MetadataState>>, ReadStateError> {
    Ok(read_state_at_end(disk, LevelRange::RELEASED)?.map(|(state, _)| state))
}

/// Like [`read_state`] for the `supported` levels. Also returns the index of the last entry, which
/// tells the newer of two directories.
///
/// # Errors
/// [`ReadStateError`], which names the file.
pub fn read_state_at_end(
    disk: &Disk,
    supported: LevelRange,
) -> Result<Option<(Arc<MetadataState>, u64)>, ReadStateError> {
    let state_machine = MetadataStateMachine::new(BrokerId(1), supported, Arc::default(), None);
    let found = read_log(disk, &state_machine)?;
    let index = state_machine.lock().applied();
    Ok(found.then(|| (state_machine.state(), index)))
}

/// The metadata up to the first entry that cannot be read; empty if there is none. For checks before
/// a startup, which an uncommitted entry above the `supported` levels does not prevent.
#[must_use]
pub fn read_state_prefix(disk: &Disk, supported: LevelRange) -> Arc<MetadataState> {
    let state_machine = MetadataStateMachine::new(BrokerId(1), supported, Arc::default(), None);
    let _ = read_log(disk, &state_machine);
    state_machine.state()
}
