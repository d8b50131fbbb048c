//! The encodings of cluster levels and releases. They are the same at every level.

use highwater_types::{BrokerId, ClusterLevel, LevelRange, NodeRelease, Release, UpgradeStatus};

use crate::{BadReason, Field, Input, Output, fields};

impl Field for ClusterLevel {
    const LEN_MIN: usize = 1;

    fn put(&self, out: &mut Output) {
        self.0.put(out);
    }

    fn take(input: &mut Input) -> Result<Self, BadReason> {
        match u8::take(input)? {
            0 => Err(BadReason::Range(0)),
            level => Ok(Self(level)),
        }
    }
}

fields!(LevelRange {
    min: ClusterLevel,
    max: ClusterLevel,
});

fields!(Release {
    version: String,
    levels: LevelRange,
});

fields!(NodeRelease {
    id: BrokerId,
    release: Option<Release>,
    is_fenced: bool,
});

fields!(UpgradeStatus {
    level: ClusterLevel,
    nodes: Vec<NodeRelease>,
});
