//! The header `highwater.path`, by which links and bridges keep a record from going round in a loop.
//!
//! ```text
//! [TOPIC]:CLUSTER[,CLUSTER...][,#CHECKSUM]
//! ```
//! A record is never forwarded from or to a cluster that it has left. Applications copy headers to new
//! records, so a path says which record it is for: a link names the Kafka topic to which it pushes, and an
//! MQTT message has the CRC-32C of its topic name and payload, in hexadecimal.
//! A path decides only about its own record, so forging one affects no other.

use std::io::Write;

use crate::crc;

/// A longer path is ignored, so that an extended one fits in an MQTT property.
const BYTES_MAX: usize = 16 << 10;

/// The clusters that a record has left. The default has none.
#[derive(Clone, Copy, Debug, Default)]
pub struct ClusterPath<'a> {
    /// The Kafka topic to which a link has pushed the record; empty after a bridge.
    pub topic: &'a [u8],
    entries: &'a [u8],
}

impl<'a> ClusterPath<'a> {
    /// The name of the header, and of the user property.
    pub const HEADER: &'static str = "highwater.path";

    /// Returns `None` if `value` is no path.
    #[must_use]
    pub fn parse(value: &'a [u8]) -> Option<Self> {
        let colon = value.iter().position(|byte| *byte == b':')?;
        let (topic, entries) = (&value[..colon], &value[colon + 1..]);
        (value.len() <= BYTES_MAX).then_some(Self { topic, entries })
    }

    /// The checksum of a message with the topic name or key `name`.
    #[must_use]
    pub fn checksum_of(name: &[u8], payload: &[u8]) -> u32 {
        crc::append(crc::crc32c(name), payload)
    }

    /// The checksum of the message for which it was written, if it has one.
    #[must_use]
    pub fn checksum(&self) -> Option<u32> {
        let digits = self.entries().find_map(|entry| entry.strip_prefix(b"#"))?;
        u32::from_str_radix(str::from_utf8(digits).ok()?, 16).ok()
    }

    /// Whether forwarding its record between these two `clusters` would close a loop. An unknown id is empty.
    #[must_use]
    pub fn closes_loop(&self, clusters: [&str; 2]) -> bool {
        highwater_types::plant!("loop-guard-passes-all" => return false);
        (self.clusters()).any(|left| clusters.iter().any(|id| id.as_bytes() == left))
    }

    /// Appends to `out` the path of the record once it has also left `cluster`.
    pub fn put_extended(
        &self,
        cluster: &str,
        topic: &str,
        checksum: Option<u32>,
        out: &mut Vec<u8>,
    ) {
        out.extend_from_slice(topic.as_bytes());
        out.push(b':');
        for left in self.clusters() {
            out.extend_from_slice(left);
            out.push(b',');
        }
        out.extend_from_slice(cluster.as_bytes());
        if let Some(checksum) = checksum {
            write!(out, ",#{checksum:08x}").expect("a vector accepts any write");
        }
    }

    fn entries(&self) -> impl Iterator<Item = &'a [u8]> + use<'a> {
        self.entries.split(|byte| *byte == b',')
    }

    fn clusters(&self) -> impl Iterator<Item = &'a [u8]> + use<'a> {
        self.entries()
            .filter(|entry| !matches!(entry, [] | [b'#', ..]))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_that_a_release_without_checksums_has_extended_is_understood() {
        let path = ClusterPath::parse(b"t:A,#0000002a,B").expect("it is valid");
        assert_eq!(path.checksum(), Some(42));
        assert!(path.closes_loop(["C", "B"]) && !path.closes_loop(["C", ""]));
        let mut extended = Vec::new();
        path.put_extended("C", "", Some(7), &mut extended);
        assert_eq!(extended, b":A,B,C,#00000007");
    }

    #[test]
    fn a_path_that_could_outgrow_a_property_is_ignored() {
        assert!(ClusterPath::parse(&[b':'; BYTES_MAX + 1]).is_none());
    }
}
