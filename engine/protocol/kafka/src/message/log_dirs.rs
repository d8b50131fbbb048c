//! The encoder of DescribeLogDirs responses, for version 5, which `kafka-protocol` lacks.
//!
//! Version 5 is version 4 with `is_cordoned` as the last field of each directory. It is always
//! false here. Source: KIP-1066.

use bytes::{BufMut, BytesMut};
use kafka_protocol::messages::DescribeLogDirsResponse;
use kafka_protocol::protocol::Encodable;

use super::Response;
use super::fetch::put_uvarint;

const CORDONED_SINCE: i16 = 5;

impl Response for DescribeLogDirsResponse {
    fn body_len(&self, version: i16) -> Result<usize, String> {
        let len = self.compute_size(version.min(CORDONED_SINCE - 1));
        let flags_len = usize::from(version >= CORDONED_SINCE) * self.results.len();
        Ok(len.map_err(|why| why.to_string())? + flags_len)
    }

    fn put_body(&self, version: i16, out: &mut BytesMut) -> Result<(), String> {
        if version < CORDONED_SINCE {
            return self.encode(out, version).map_err(|why| why.to_string());
        }
        out.put_i32(self.throttle_time_ms);
        out.put_i16(self.error_code);
        put_uvarint(self.results.len() + 1, out);
        for directory in &self.results {
            assert!(
                directory.unknown_tagged_fields.is_empty(),
                "no handler sets tags"
            );
            let encoded = directory.encode(out, CORDONED_SINCE - 1);
            encoded.map_err(|why| why.to_string())?;
            // The directory ends with its count of tagged fields, 0. That byte becomes
            // `is_cordoned`, and the count follows it.
            out.put_u8(0);
        }
        out.put_u8(0);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::describe_log_dirs_response::DescribeLogDirsResult;

    use crate::message::{ApiKey, StrBytes, encode_response};

    use super::*;

    #[test]
    fn version_5_has_a_flag_after_the_usable_bytes() {
        let directory = DescribeLogDirsResult::default()
            .with_log_dir(StrBytes::from_static_str("d"))
            .with_total_bytes(9)
            .with_usable_bytes(7);
        let response = DescribeLogDirsResponse::default().with_results(vec![directory; 2]);
        let frame = encode_response(1, ApiKey::DescribeLogDirs, 5, &response).expect("it encodes");
        let (total, usable) = (9i64.to_be_bytes(), 7i64.to_be_bytes());
        let directory = [&[0, 0, 2, b'd', 1][..], &total, &usable, &[0, 0]].concat();
        let body = [&[0, 0, 0, 0, 0, 0, 3][..], &directory, &directory, &[0]].concat();
        assert_eq!(frame[9..], body);
    }
}
