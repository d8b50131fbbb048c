//! Authorized-operations bit fields. Every operation is allowed, because there is no authorization.
//!
//! Bit `n` stands for Kafka's ACL operation number `n`. Source: KIP-430.

/// READ, WRITE, CREATE, DELETE, ALTER, DESCRIBE, DESCRIBE_CONFIGS, ALTER_CONFIGS.
pub(crate) const TOPIC: i32 = bits(&[3, 4, 5, 6, 7, 8, 10, 11]);
/// CREATE, ALTER, DESCRIBE, CLUSTER_ACTION, DESCRIBE_CONFIGS, ALTER_CONFIGS, IDEMPOTENT_WRITE.
pub(crate) const CLUSTER: i32 = bits(&[5, 7, 8, 9, 10, 11, 12]);
/// READ, DELETE, DESCRIBE, DESCRIBE_CONFIGS, ALTER_CONFIGS.
pub(crate) const GROUP: i32 = bits(&[3, 6, 8, 10, 11]);
/// The client did not request the authorized operations.
pub(crate) const OMITTED: i32 = i32::MIN;

const fn bits(operations: &[u32]) -> i32 {
    let (mut sum, mut nth) = (0, 0);
    while nth < operations.len() {
        sum |= 1 << operations[nth];
        nth += 1;
    }
    sum
}
