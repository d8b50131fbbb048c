//! Decides which writes the free space of a volume admits (ADR 53).

/// The classes of writes, from the last that stops on a filling disk to the first. A deletion has no
/// class, because it is always admitted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum WriteClass {
    /// The quorum's log, checkpoints and small records of groups. Operators need them to free space.
    Metadata,
    /// Packing, compaction, and the writes for which retention or a consumer waits.
    Cleanup,
    /// Replica fetches and offset commits. Followers still get what their leaders have accepted.
    Replication,
    /// MQTT wills and presence records. Clients can cause any number of them.
    Wills,
    /// New MQTT sessions and subscriptions, with which clients can still read.
    Sessions,
    /// Produce requests, MQTT publishes and new topics.
    Records,
    /// What can be omitted or wait, such as the journal, indexes and new replicas.
    Optional,
}

impl WriteClass {
    /// All classes in ascending order.
    pub const ALL: [Self; 7] = [
        Self::Metadata,
        Self::Cleanup,
        Self::Replication,
        Self::Wills,
        Self::Sessions,
        Self::Records,
        Self::Optional,
    ];

    /// The units of space that the class leaves for those before it.
    const fn units(self) -> u64 {
        [0, 2, 4, 5, 6, 8, 16][self as usize]
    }
}

/// A unit is this part of the volume, within these bounds in bytes. The upper one is what a broker
/// writes in a few milliseconds; a larger volume needs no more.
const UNIT_DIVISOR: u64 = 64;
const UNIT_BYTES_MIN: u64 = 1 << 20;
const UNIT_BYTES_MAX: u64 = 8 << 20;
const UNIT_INODES: u64 = 8;

/// A class that has stopped resumes with this many more units free, so that leaderships do not flap.
const RESUME_UNITS: u64 = 4;

/// At most this part of the volume is reserved for the output of a pass.
const PASS_DIVISOR: u64 = 8;

/// The file system of a data directory, and what the broker's own work needs of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Volume {
    /// The bytes that this process can still write.
    pub free_bytes: u64,
    /// The size in bytes, if it is known and limited.
    pub total_bytes: Option<u64>,
    /// `u64::MAX` if the file system does not count inodes.
    pub free_inodes: u64,
    /// The largest file that packing or compaction may have to write. A disk reports 0.
    pub pass_bytes: u64,
    /// The inodes that one roll of every replica takes. A disk reports 0.
    pub roll_inodes: u64,
}

impl Volume {
    /// Stands for a volume that cannot be measured. If it is full, the write itself fails.
    pub const UNLIMITED: Self = Self {
        free_bytes: u64::MAX,
        total_bytes: None,
        free_inodes: u64::MAX,
        pass_bytes: 0,
        roll_inodes: 0,
    };

    /// Whether a write of `len` bytes leaves the reserve of the classes before `class`.
    #[must_use]
    pub fn admits(&self, class: WriteClass, len: u64) -> bool {
        self.free_bytes >= self.reserved_bytes(class).saturating_add(len)
            && self.free_inodes >= self.reserved_inodes(class)
    }

    /// The bytes and inodes that a stopped class needs beyond its reserve before it resumes.
    #[must_use]
    pub fn resume_margin(&self) -> (u64, u64) {
        (RESUME_UNITS * self.unit_bytes(), RESUME_UNITS * UNIT_INODES)
    }

    /// This volume, with its [`Volume::resume_margin`] counted as used.
    #[must_use]
    pub fn without_resume_margin(self) -> Self {
        let (bytes, inodes) = self.resume_margin();
        Self {
            free_bytes: self.free_bytes.saturating_sub(bytes),
            free_inodes: self.free_inodes.saturating_sub(inodes),
            ..self
        }
    }

    /// The bytes that `class` may still write.
    #[must_use]
    pub fn room(&self, class: WriteClass) -> u64 {
        self.free_bytes.saturating_sub(self.reserved_bytes(class))
    }

    /// The bytes that `class` must leave free.
    #[must_use]
    pub fn reserved_bytes(&self, class: WriteClass) -> u64 {
        let fixed = |class: WriteClass| class.units() * self.unit_bytes();
        if class <= WriteClass::Cleanup {
            return fixed(class);
        }
        let pass_bytes = self
            .pass_bytes
            .min(self.total_bytes.unwrap_or(u64::MAX) / PASS_DIVISOR);
        let left_for_passes = fixed(WriteClass::Replication) - fixed(WriteClass::Cleanup);
        fixed(class) + pass_bytes.saturating_sub(left_for_passes)
    }

    /// The inodes that `class` must leave free. Followers roll with their leaders, so they may use
    /// those for rolls. Metadata is appended, or replaces a file.
    #[must_use]
    pub fn reserved_inodes(&self, class: WriteClass) -> u64 {
        let rolls = if class > WriteClass::Replication {
            self.roll_inodes
        } else {
            0
        };
        (class.units() * UNIT_INODES).saturating_add(rolls)
    }

    /// The smallest difference between the reserves of two classes, in bytes.
    #[must_use]
    pub fn unit_bytes(&self) -> u64 {
        (self.total_bytes.unwrap_or(u64::MAX) / UNIT_DIVISOR).clamp(UNIT_BYTES_MIN, UNIT_BYTES_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    fn volume(total_mib: u64, pass_mib: u64) -> Volume {
        Volume {
            total_bytes: Some(total_mib * MIB),
            pass_bytes: pass_mib * MIB,
            ..Volume::UNLIMITED
        }
    }

    fn reserves(volume: Volume) -> [u64; 7] {
        WriteClass::ALL.map(|class| volume.reserved_bytes(class) / MIB)
    }

    #[test]
    fn the_reserves_follow_from_the_size_of_the_volume() {
        assert_eq!(reserves(volume(1 << 20, 0)), [0, 16, 32, 40, 48, 64, 128]);
        assert_eq!(reserves(volume(128, 0)), [0, 4, 8, 10, 12, 16, 32]);
    }

    #[test]
    fn a_pass_fits_after_all_other_classes_have_filled_the_volume() {
        for pass_mib in [1, 16, 100, 1_024] {
            let mut full = volume(8_192, pass_mib);
            full.free_bytes = full.reserved_bytes(WriteClass::Replication);
            assert!(full.admits(WriteClass::Cleanup, pass_mib * MIB));
            assert!(!full.admits(WriteClass::Replication, 1));
        }
        assert_eq!(reserves(volume(512, 1_024))[2], 16 + 512 / 8);
    }

    #[test]
    fn no_class_is_admitted_where_one_before_it_is_not() {
        for (free_mib, free_inodes) in (0..200).flat_map(|count| [(count, u64::MAX), (999, count)])
        {
            let volume = Volume {
                free_bytes: free_mib * MIB,
                free_inodes,
                roll_inodes: 30,
                ..volume(4_096, 40)
            };
            let rejected = WriteClass::ALL.map(|class| !volume.admits(class, 0));
            assert!(rejected.is_sorted() && !rejected[0], "{volume:?}");
        }
    }
}
