//! The names that Kafka gives to the files and directories in a data directory.

use highwater_types::Offset;

pub(crate) const EPOCHS: &str = "leader-epoch-checkpoint";
pub(crate) const PARTITION_METADATA: &str = "partition.metadata";

/// What a file in a partition directory is, by its name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum FileKind {
    Log,
    Index,
    TimeIndex,
    TransactionIndex,
    ProducerSnapshot,
}

/// The suffix that a file has while it is being replaced or deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Stage {
    Live,
    /// Being written by the log cleaner.
    Cleaned,
    /// Written by the log cleaner, and about to replace the original segments.
    Swap,
    Deleted,
}

impl Stage {
    /// Splits the suffix of a stage off `name`.
    pub(crate) fn split(name: &str) -> (&str, Self) {
        let mut stages = [Self::Cleaned, Self::Swap, Self::Deleted].into_iter();
        let found = stages.find_map(|stage| Some((name.strip_suffix(stage.suffix())?, stage)));
        found.unwrap_or((name, Self::Live))
    }

    pub(crate) fn suffix(self) -> &'static str {
        match self {
            Self::Live => "",
            Self::Cleaned => ".cleaned",
            Self::Swap => ".swap",
            Self::Deleted => ".deleted",
        }
    }
}

/// A file that is named by an offset in 20 digits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct FileName {
    pub(crate) offset: Offset,
    pub(crate) kind: FileKind,
    pub(crate) stage: Stage,
}

const EXTENSIONS: [(FileKind, &str); 5] = [
    (FileKind::Log, "log"),
    (FileKind::Index, "index"),
    (FileKind::TimeIndex, "timeindex"),
    (FileKind::TransactionIndex, "txnindex"),
    (FileKind::ProducerSnapshot, "snapshot"),
];

impl FileName {
    pub(crate) fn parse(name: &str) -> Option<Self> {
        let (name, stage) = Stage::split(name);
        let (digits, extension) = name.split_once('.')?;
        let (kind, _) = *EXTENSIONS.iter().find(|(_, known)| *known == extension)?;
        Some(Self {
            offset: Offset(number(digits, 20)?),
            kind,
            stage,
        })
    }

    pub(crate) fn name(self) -> String {
        let (_, extension) = EXTENSIONS[self.kind as usize];
        format!("{:020}.{extension}{}", self.offset.0, self.stage.suffix())
    }
}

/// The end offset and epoch in the name of a KRaft snapshot, `OFFSET-EPOCH.checkpoint` (KIP-630).
pub(crate) fn metadata_snapshot(name: &str) -> Option<(Offset, u64)> {
    let (offset, epoch) = name.strip_suffix(".checkpoint")?.split_once('-')?;
    Some((Offset(number(offset, 20)?), number(epoch, 10)?))
}

/// Whether Kafka writes a file of this name into a partition directory, besides those named by an
/// offset. It writes them under a temporary name first.
pub(crate) fn is_auxiliary(name: &str) -> bool {
    let name = name.strip_suffix(".tmp").unwrap_or(name);
    [EPOCHS, PARTITION_METADATA, "quorum-state"].contains(&name)
}

/// The topic and partition of a directory named `TOPIC-N`.
#[must_use]
pub fn topic_partition(name: &str) -> Option<(&str, u32)> {
    let (topic, digits) = name.rsplit_once('-')?;
    let partition = digits.parse::<i32>().ok()?;
    let is_legal = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    let is_topic = !matches!(topic, "" | "." | "..") && topic.bytes().all(is_legal);
    (is_topic && partition.to_string() == digits).then_some((topic, partition as u32))
}

/// Whether this is the name of a replica that is being deleted or moved, or is not assigned to the
/// broker: `TOPIC-N.ID-delete`, `-future` or `-stray`.
pub(crate) fn is_leftover_directory(name: &str) -> bool {
    let suffixes = ["-delete", "-future", "-stray"];
    suffixes.iter().any(|suffix| name.ends_with(suffix))
}

/// A number of exactly `len` digits, up to `i64::MAX`.
fn number(digits: &str, len: usize) -> Option<u64> {
    let is_valid = digits.len() == len && digits.bytes().all(|byte| byte.is_ascii_digit());
    let number = digits.parse::<i64>().ok().filter(|_| is_valid)?;
    Some(number as u64)
}
