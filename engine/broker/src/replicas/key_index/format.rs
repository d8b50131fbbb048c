//! The bytes of a key index file: an immutable B+ tree. Specified in `docs/format/key-index.md`.
//!
//! ```text
//! file      node* | pointer to the root | height u8 | crc u32
//! node      entry+
//! entry     shared_len | suffix_len | suffix | last | value_len | value      (unsigned varints)
//! value     in a leaf: the distances between offsets, from `last` down; else a pointer
//! pointer   position u32 | len u32 | crc u32
//! ```

use std::ops::Range;

use highwater_record::crc;
use highwater_runtime::DiskError;
use highwater_types::{LeaderEpoch, Offset, TopicId, TopicIdPartition};

/// The directory of all key index files.
pub const DIR: &str = "key-index";

/// A longer key is indexed by its start.
pub(super) const KEY_BYTES_MAX: usize = 512;

/// A node ends with the entry that makes it reach this size.
const NODE_BYTES: usize = 2 << 10;

/// A key with more offsets has several entries, so that a lookup can skip the older ones.
const ENTRY_OFFSETS_MAX: usize = 256;

const POINTER_BYTES: usize = 12;
pub(super) const FOOTER_BYTES: usize = POINTER_BYTES + 5;

/// Covered by the footer's CRC, so a file of another version is rebuilt.
const MAGIC: &[u8] = b"HWKI\x01";

/// Why an index file is unusable. The caller deletes it and reads the log instead.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum FileError {
    #[error("it is corrupt at position {0}")]
    Corrupt(u64),
    #[error(transparent)]
    Disk(#[from] DiskError),
}

/// Identifies the records that a file indexes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct FileName {
    pub(super) partition: TopicIdPartition,
    pub(super) start: Offset,
    pub(crate) end: Offset,
    /// The leader epoch of the last offset. Logs that agree on it agree on all earlier records.
    pub(super) epoch: LeaderEpoch,
    /// Changes when an unclean election can restore records that compaction had removed.
    pub(super) restart_epoch: LeaderEpoch,
}

impl FileName {
    /// The name of the index in a chunk that the leader of `epoch` uploaded. No local file has it.
    pub(crate) fn in_chunk(
        partition: TopicIdPartition,
        Range { start, end }: Range<Offset>,
        epoch: LeaderEpoch,
    ) -> Self {
        Self {
            partition,
            start,
            end,
            epoch,
            restart_epoch: LeaderEpoch(u32::MAX),
        }
    }

    pub(super) fn path(&self) -> String {
        let TopicIdPartition { topic, partition } = self.partition;
        let Self {
            start,
            end,
            epoch,
            restart_epoch,
            ..
        } = self;
        format!("{DIR}/{topic}-{partition}-{start}-{end}-{epoch}-{restart_epoch}.keys")
    }

    /// Parses the name of an entry of [`DIR`].
    pub(super) fn parse(name: &str) -> Option<Self> {
        let fields: Vec<&str> = name.strip_suffix(".keys")?.split('-').collect();
        let [topic, partition, start, end, epoch, restart_epoch] = fields[..] else {
            return None;
        };
        let topic = TopicId(u128::from_str_radix(topic, 16).ok()?.to_be_bytes());
        let name = Self {
            partition: TopicIdPartition::new(topic, partition.parse().ok()?),
            start: Offset(start.parse().ok()?),
            end: Offset::from_wire(end.parse().ok()?)?,
            epoch: LeaderEpoch(epoch.parse().ok()?),
            restart_epoch: LeaderEpoch(restart_epoch.parse().ok()?),
        };
        (name.start < name.end).then_some(name)
    }

    pub(super) fn footer_crc(&self, fields: &[u8]) -> [u8; 4] {
        crc::crc32c(&[MAGIC, self.path().as_bytes(), fields].concat()).to_be_bytes()
    }

    /// Returns the root and the number of levels, which is 0 for a file without keys.
    pub(super) fn decode_footer(&self, footer: &[u8; FOOTER_BYTES]) -> Option<(Pointer, usize)> {
        let (fields, crc) = footer.split_last_chunk()?;
        let (height, root) = fields.split_last()?;
        (*crc == self.footer_crc(fields)).then_some((Pointer::decode(root)?, usize::from(*height)))
    }
}

/// The location and the checksum of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Pointer {
    pub(super) position: u32,
    pub(super) len: u32,
    pub(super) crc: u32,
}

impl Pointer {
    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let (&[position, len, crc], []) = bytes.as_chunks::<4>() else {
            return None;
        };
        let [position, len, crc] = [position, len, crc].map(u32::from_be_bytes);
        Some(Self { position, len, crc })
    }
}

/// A decoded node. Its entries are ordered by key, and then by `last`.
#[derive(Default)]
pub(super) struct Node {
    pub(super) bytes: Vec<u8>,
    keys: Vec<u8>,
    entries: Vec<EntryRanges>,
}

/// An [`Entry`], as ranges of its node's `keys` and `bytes`.
#[derive(Clone)]
struct EntryRanges {
    key: Range<usize>,
    last: Offset,
    value: Range<usize>,
}

/// Some offsets of one key. In an inner node, `key` and `last` are those of the child's last entry.
#[derive(Clone, Copy)]
pub(super) struct Entry<'a> {
    pub(super) key: &'a [u8],
    pub(super) last: Offset,
    pub(super) value: &'a [u8],
}

impl Node {
    /// Decodes `bytes`, which belong to the file `name`. Returns `None` if they are malformed.
    pub(super) fn decode(&mut self, name: &FileName) -> Option<()> {
        self.keys.clear();
        self.entries.clear();
        let (mut rest, mut key) = (&self.bytes[..], 0..0);
        while !rest.is_empty() {
            let shared_len =
                take_varint(&mut rest).filter(|len| *len <= key.len() as u64)? as usize;
            self.keys
                .extend_from_within(key.start..key.start + shared_len);
            self.keys.extend_from_slice(take_bytes(&mut rest)?);
            key = Some(key.end..self.keys.len()).filter(|range| range.len() <= KEY_BYTES_MAX)?;
            let last =
                take_varint(&mut rest).filter(|distance| *distance < name.end.since(name.start))?;
            let value_len = take_bytes(&mut rest)?.len();
            let end = self.bytes.len() - rest.len();
            self.entries.push(EntryRanges {
                key: key.clone(),
                last: name.start.plus(last),
                value: end - value_len..end,
            });
        }
        Some(())
    }

    pub(super) fn entry(&self, index: usize) -> Option<Entry<'_>> {
        let EntryRanges { key, last, value } = self.entries.get(index)?.clone();
        Some(Entry {
            key: &self.keys[key],
            last,
            value: &self.bytes[value],
        })
    }

    /// The index of the first entry that is not below `target`.
    pub(super) fn lower_bound(&self, target: (&[u8], Offset)) -> usize {
        self.entries
            .partition_point(|entry| (&self.keys[entry.key.clone()], entry.last) < target)
    }
}

impl Entry<'_> {
    /// The offsets of a leaf's entry, descending.
    pub(super) fn offsets(&self) -> impl Iterator<Item = Offset> {
        let mut rest = self.value;
        std::iter::successors(Some(self.last), move |later| {
            later.0.checked_sub(take_varint(&mut rest)?).map(Offset)
        })
    }
}

/// Encodes a file in memory, from the leaves up.
pub(super) struct Encoder {
    name: FileName,
    bytes: Vec<u8>,
    /// Where the open node starts in `bytes`.
    node_at: usize,
    /// The newest entry of the open node.
    previous: SortKey,
    /// The entries of the next level.
    parents: Vec<ParentEntry>,
    value: Vec<u8>,
}

/// The fields by which entries are ordered.
#[derive(Default)]
struct SortKey {
    key: Vec<u8>,
    last: Offset,
}

/// The entry that points to a finished node.
#[derive(Default)]
struct ParentEntry {
    /// That of the node's last entry.
    sort_key: SortKey,
    /// An encoded [`Pointer`].
    pointer: [[u8; 4]; 3],
}

impl Encoder {
    pub(super) fn new(name: FileName) -> Self {
        Self {
            name,
            bytes: Vec::new(),
            node_at: 0,
            previous: Default::default(),
            parents: Vec::new(),
            value: Vec::new(),
        }
    }

    /// Adds ascending `offsets` of `key`. The calls must be ordered by key, and then by offset.
    pub(super) fn push(&mut self, key: &[u8], offsets: &[Offset]) {
        let mut value = std::mem::take(&mut self.value);
        for chunk in offsets.chunks(ENTRY_OFFSETS_MAX) {
            value.clear();
            for pair in chunk.windows(2).rev() {
                put_varint(&mut value, pair[1].since(pair[0]));
            }
            self.push_entry(key, chunk[chunk.len() - 1], &value);
        }
        self.value = value;
    }

    pub(super) fn finish(mut self) -> Vec<u8> {
        self.end_node();
        let mut height = u8::from(!self.parents.is_empty());
        while self.parents.len() > 1 {
            for ParentEntry { sort_key, pointer } in std::mem::take(&mut self.parents) {
                self.push_entry(&sort_key.key, sort_key.last, pointer.as_flattened());
            }
            self.end_node();
            height += 1;
        }
        let root = self.parents.pop().unwrap_or_default().pointer;
        self.bytes.extend_from_slice(root.as_flattened());
        self.bytes.push(height);
        let crc = self.name.footer_crc(&self.bytes[self.node_at..]);
        self.bytes.extend_from_slice(&crc);
        self.bytes
    }

    fn push_entry(&mut self, key: &[u8], last: Offset, value: &[u8]) {
        let shared_len = self
            .previous
            .key
            .iter()
            .zip(key)
            .take_while(|(previous, current)| previous == current)
            .count();
        put_varint(&mut self.bytes, shared_len as u64);
        put_bytes(&mut self.bytes, &key[shared_len..]);
        put_varint(&mut self.bytes, last.since(self.name.start));
        put_bytes(&mut self.bytes, value);
        key.clone_into(&mut self.previous.key);
        self.previous.last = last;
        if self.bytes.len() - self.node_at >= NODE_BYTES {
            self.end_node();
        }
    }

    fn end_node(&mut self) {
        let node = &self.bytes[self.node_at..];
        if !node.is_empty() {
            let position = u32::try_from(self.node_at).expect("a file has a few MiB");
            let pointer = [position, node.len() as u32, crc::crc32c(node)].map(u32::to_be_bytes);
            let sort_key = std::mem::take(&mut self.previous);
            self.parents.push(ParentEntry { sort_key, pointer });
            self.node_at = self.bytes.len();
        }
    }
}

fn put_varint(out: &mut Vec<u8>, mut value: u64) {
    while value >= 0x80 {
        out.push(value as u8 | 0x80);
        value >>= 7;
    }
    out.push(value as u8);
}

fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    put_varint(out, bytes.len() as u64);
    out.extend_from_slice(bytes);
}

fn take_varint(input: &mut &[u8]) -> Option<u64> {
    let mut value = 0;
    for index in 0..9 {
        let byte = *input.split_off_first()?;
        value |= u64::from(byte & 0x7f) << (7 * index);
        if byte < 0x80 {
            return Some(value);
        }
    }
    None
}

fn take_bytes<'a>(input: &mut &'a [u8]) -> Option<&'a [u8]> {
    let len = usize::try_from(take_varint(input)?).ok()?;
    input.split_off(..len)
}
