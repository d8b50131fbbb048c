//! The first bytes of a connection, the same in every version: who speaks, and how.
//!
//! ```text
//! magic [8] | version u16 | oldest u16 | node u32 | incarnation u64 | secret u8 | random [24] | cluster u64
//! ```
//! Specified in `docs/format/peer.md`.

use highwater_types::BrokerId;

/// The newest version of the frames that this code speaks.
pub const PEER_VERSION: u16 = 8;

/// The oldest version that this code still speaks.
pub const PEER_VERSION_OLDEST: u16 = 7;

/// Bytes of a [`Hello`].
pub const HELLO_BYTES: usize = 57;

const MAGIC: &[u8; 8] = b"HWPEERS\n";

/// What both ends of a connection send first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Hello {
    /// The newest version that the sender speaks.
    pub version: u16,
    /// The oldest version that the sender speaks.
    pub oldest: u16,
    /// The sender's number.
    pub node: BrokerId,
    /// Which of its starts this is.
    pub incarnation: u64,
    /// Whether it knows a secret.
    pub has_secret: bool,
    /// Random bytes that were never sent before, so that a proof is valid on one connection only.
    pub random: [u8; 24],
    /// A hash of the cluster's id, 0 while the sender has no cluster. From a sender of version 1
    /// these are random bytes.
    pub cluster: u64,
}

impl Hello {
    /// Its bytes.
    pub fn encode(&self) -> [u8; HELLO_BYTES] {
        let mut bytes = [0; HELLO_BYTES];
        bytes[..8].copy_from_slice(MAGIC);
        bytes[8..10].copy_from_slice(&self.version.to_be_bytes());
        bytes[10..12].copy_from_slice(&self.oldest.to_be_bytes());
        bytes[12..16].copy_from_slice(&self.node.0.to_be_bytes());
        bytes[16..24].copy_from_slice(&self.incarnation.to_be_bytes());
        bytes[24] = u8::from(self.has_secret);
        bytes[25..49].copy_from_slice(&self.random);
        bytes[49..].copy_from_slice(&self.cluster.to_be_bytes());
        bytes
    }

    /// Reads a hello; `None` when no node sent it.
    pub fn decode(bytes: &[u8; HELLO_BYTES]) -> Option<Self> {
        let (magic, rest) = bytes.split_first_chunk::<8>()?;
        let (version, rest) = rest.split_first_chunk()?;
        let (oldest, rest) = rest.split_first_chunk()?;
        let (node, rest) = rest.split_first_chunk()?;
        let (incarnation, rest) = rest.split_first_chunk()?;
        let (secret, rest) = rest.split_first()?;
        let (random, cluster) = rest.split_first_chunk()?;
        let hello = Self {
            version: u16::from_be_bytes(*version),
            oldest: u16::from_be_bytes(*oldest),
            node: BrokerId(u32::from_be_bytes(*node)),
            incarnation: u64::from_be_bytes(*incarnation),
            has_secret: *secret == 1,
            random: *random,
            cluster: u64::from_be_bytes(cluster.try_into().ok()?),
        };
        let is_valid =
            magic == MAGIC && hello.oldest <= hello.version && hello.node.0 > 0 && *secret <= 1;
        is_valid.then_some(hello)
    }

    /// Whether a hello can start with `start`. If not, there is no need to wait for more.
    pub fn may_start_with(start: &[u8]) -> bool {
        start.iter().zip(MAGIC).all(|(got, magic)| got == magic)
    }

    /// The newest version that both sides speak; `None` if there is none.
    pub fn common_version(&self, other: &Self) -> Option<u16> {
        let version = self.version.min(other.version);
        (version >= self.oldest.max(other.oldest)).then_some(version)
    }

    /// Whether the sender certainly belongs to another cluster than that of the hash `cluster`.
    pub fn is_of_other_cluster(&self, cluster: u64) -> bool {
        self.has_cluster() && cluster != 0 && self.cluster != cluster
    }

    /// Whether the sender says that it belongs to a cluster.
    pub fn has_cluster(&self) -> bool {
        self.version >= 2 && self.cluster != 0
    }
}
