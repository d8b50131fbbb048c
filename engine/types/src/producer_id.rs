//! Producer ids, which include their owner.
//!
//! ```text
//! bit 63: 0 | bit 62: reserved for the broker | bits 47-61: owner tag | bits 0-46: serial number
//! ```
//! Every batch has its producer id, so each replica knows the owner without any stored state.
//! Without logins, a Kafka client's id is just the serial number, as in Kafka.

use crate::Principal;

const SERIAL_BITS: u32 = 47;
const TAG_MAX: u16 = 0x7fff;
const RESERVED: i64 = 1 << 62;

/// An idempotent producer's id; never negative, never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ProducerId(pub i64);

/// A 15-bit hash of the principal for which a producer id was allocated.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct OwnerTag(pub u16);

impl ProducerId {
    /// Allocation never gets this far in practice: it takes two years at a million ids a second.
    /// A larger serial number in an imported log was invented by its client.
    pub const PLAUSIBLE_SERIALS_END: Self = Self(1 << (SERIAL_BITS - 1));

    /// The serial number, which is unique and increases with each allocated block.
    #[must_use]
    pub fn serial(self) -> Self {
        Self(self.0 & ((1 << SERIAL_BITS) - 1))
    }

    /// The id with this serial number for a Kafka client of `owner`.
    #[must_use]
    pub fn owned_by(self, owner: &Principal) -> Self {
        Self(self.serial().0 | i64::from(OwnerTag::of(owner).0) << SERIAL_BITS)
    }

    /// The same id for batches that the broker builds. No Kafka request may use it.
    #[must_use]
    pub fn reserved(self) -> Self {
        Self(self.0 | RESERVED)
    }

    /// Whether only the broker may use this id.
    #[must_use]
    pub fn is_reserved(self) -> bool {
        self.0 >= RESERVED
    }

    /// The tag of the owner.
    #[must_use]
    pub fn owner_tag(self) -> OwnerTag {
        OwnerTag((self.0 >> SERIAL_BITS) as u16 & TAG_MAX)
    }
}

impl OwnerTag {
    /// The tag of the anonymous user, and of the ids that were imported from Kafka.
    pub const NONE: Self = Self(0);

    /// The tag of `owner`. It is stored in logs, so the hash (FNV-1a) must never change.
    #[must_use]
    pub fn of(owner: &Principal) -> Self {
        if owner.is_anonymous() {
            return Self::NONE;
        }
        let hash = owner.as_str().bytes().fold(0x811c_9dc5_u32, |hash, byte| {
            (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193)
        });
        Self(1 + (hash % u32::from(TAG_MAX)) as u16)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_has_the_documented_bits() {
        let serial = ProducerId(7);
        assert_eq!(serial.owned_by(&Principal::anonymous()), serial);
        let id = serial.owned_by(&Principal::user("ann"));
        assert_eq!(id, ProducerId((18827 << 47) + 7));
        assert!(!id.is_reserved() && id.reserved().is_reserved());
        assert_eq!(id.reserved().owner_tag(), OwnerTag(18827));
        assert_eq!(id.reserved().serial(), serial);
    }
}
