//! The fixes that findings name. A check chooses one only if the requests show that it is not yet
//! applied.

pub const USE_ACKS_ALL: &str = "set acks=all";
pub const USE_REPLICATION: &str =
    "use acks=all, three replicas, min.insync.replicas=2 and no unclean leader election";
pub const USE_QOS_1: &str = "use QoS 1 or 2 for messages that must arrive";
pub const USE_IDEMPOTENCE: &str = "set enable.idempotence=true (KafkaJS: idempotent), or let the consumers deduplicate by a record id";
pub const LEAVE_RETRIES_TO_CLIENT: &str = "leave retries to an idempotent producer (enable.idempotence=true, with \
    retries on); an application that resends a record itself must hold back the later ones until then";
pub const DO_NOT_RESEND: &str = "do not send a record again after it has timed out: raise the delivery \
    timeout (librdkafka: message.timeout.ms), so that the producer's own retries keep the order";
pub const USE_PERSISTENT_SESSION: &str = "connect with a fixed client id and clean session off; \
    in MQTT 5, with clean start off and a session expiry interval";
pub const READ_COMMITTED: &str = "set isolation.level=read_committed";
pub const START_AT_EARLIEST: &str =
    "set auto.offset.reset=earliest (KafkaJS: fromBeginning), and do not seek to the end";

pub const HANDLE_SEND_ERRORS: &str = "handle the error of each send: send the record again or stop, \
    but do not go on or commit without it; a longer delivery timeout makes such errors rarer";
pub const FLUSH_BEFORE_EXIT: &str = "before the program exits, wait for the result of every send \
    (flush without a short timeout), and fail unless all have succeeded";
pub const MARK_AFTER_ACK: &str = "mark a record as sent only after its acknowledgement";
pub const WAIT_FOR_EVERY_SEND: &str = "wait for the result of every send and handle its error, before \
    the program marks the record as sent or exits";
pub const RETRY_TRANSACTION: &str =
    "commit each transaction, and repeat it or fail if it was aborted";

pub const COMMIT_AFTER_ACK: &str = "wait until the output is acknowledged (flush), and only then \
    commit; auto-commit does not wait for that";
pub const COMMIT_AFTER_PROCESSING: &str = "commit an offset only after the record is processed and \
    its result is stored; auto-commit, and a commit without offsets, cover all that was polled";
pub const COMMIT_IN_ORDER: &str = "when records finish out of order, commit only up to the lowest \
    offset of the partition that is not finished";
pub const COMMIT_WHAT_WAS_READ: &str =
    "commit and seek each partition only to the offset after its own last processed record";
pub const COMMIT_NEXT_OFFSET: &str =
    "commit the offset of the next record to read: that of the processed record plus one";
pub const STORE_NEXT_OFFSET: &str = "resume at the offset of the last processed record plus one; the \
    stored position must be that as soon as the record's result is stored";
pub const COMMIT_THE_REST: &str = "commit the offsets of all partitions after processing, also when the input pauses and at shutdown";
pub const ACK_AFTER_PROCESSING: &str =
    "turn automatic acknowledgement off, and acknowledge a message only after its result is stored";
pub const DO_NOT_DROP: &str = "find where the program drops the record, such as an exception that \
    is only logged, or records that it holds in memory during a rebalance";

pub const USE_TRANSACTIONS: &str = "write the output in a transaction, and commit the offsets in \
    the transaction, with the consumer's group metadata";
pub const USE_STREAMS_EOS: &str = "set processing.guarantee=exactly_once_v2";
pub const COMMIT_IN_TRANSACTION: &str =
    "commit the offsets in the transaction of the output, with the consumer's group metadata";
pub const COMMIT_ONLY_IN_TRANSACTION: &str = "do not also commit outside the transactions: set \
    enable.auto.commit=false, and do not call the consumer's commit";
pub const PASS_GROUP_METADATA: &str =
    "pass the consumer's group metadata to sendOffsetsToTransaction (KIP-447)";
pub const REWIND_AFTER_ABORT: &str = "after an abort, seek the consumer back to the committed offsets, and process those records again";
pub const COVER_ALL_OUTPUT: &str = "let the offsets of a transaction cover all its input; if the \
    result of its commit is unknown, continue from the committed offsets";
pub const PROCESS_IN_ORDER: &str = "handle the records of one key one after another, and ignore a \
    record that is older than the stored result";
pub const PARTITION_BY_KEY: &str =
    "give the records that must stay in order the same key, and let the key choose the partition";
pub const PROCESS_IDEMPOTENTLY: &str = "make every effect of a record idempotent, including counters and \
    totals: apply them only if the record's id is new, or store the offset in the same database transaction";
