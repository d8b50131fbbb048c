//! The bugs that `plant!` statements put into the engine, and the runs that must detect each.

use super::{Detector, scenario};
use crate::plan::CLUSTER_SEEDS;

/// The single-node seeds that `ci/full` runs.
const SINGLE_NODE: Detector = Detector::Swarm(1..1_001);

/// The cluster seeds that `ci/full` runs.
const CLUSTER: Detector = Detector::Swarm(CLUSTER_SEEDS..CLUSTER_SEEDS + 300);

/// Ordered by name.
#[rustfmt::skip]
pub(super) const ENGINE_BUGS: &[(&str, Detector)] = &[
    // An aborted record replaces the committed value of its key.
    ("aborted-supersedes", scenario!("compaction/open-transactions")),
    // KAFKA-9807: records of aborted transactions are served.
    ("aborts-not-listed", scenario!("transactions/mqtt-subscribers")),
    // acks=all is acknowledged before the followers have the records.
    ("ack-before-replicas", scenario!("replication/isolated-leader")),
    // An append starts no fsync, so its acknowledgement waits for the periodic flush.
    ("ack-waits-for-periodic-flush", SINGLE_NODE),
    // An error in a request with acks=0 does not close the connection.
    ("acks-zero-error-ignored", SINGLE_NODE),
    // Raft entries are acknowledged before their fsync.
    ("append-acked-before-fsync", CLUSTER),
    // A partition goes to its next owner before its owner has revoked it.
    ("assigns-before-revoked", SINGLE_NODE),
    // A change that was forwarded to the controller gets no audit record.
    ("audit-skips-forwarded", scenario!("security/revocation-across-failovers")),
    // A resumed session waits to resend a lost record at the log end offset.
    ("awaits-lost-record", scenario!("mqtt/lost-records-in-idle-partitions")),
    // A backup copies the data before the topics with positions.
    ("backup-cuts-data-first", scenario!("remote/backup-of-sessions")),
    // The log cleaner runs during a backup, and the copy lacks the records that it relied on.
    ("backup-ignores-cleaner", scenario!("remote/backup-during-compaction")),
    // A backup is complete without the check of its objects, and so without copies of the tiered ones.
    ("backup-skips-references", scenario!("remote/standalone-backup-across-failovers")),
    // A lagging MQTT session reads past a routing boundary.
    ("boundary-ignored-by-catch-up", scenario!("mqtt/routing-changes")),
    // The copier of retained messages reads past a routing boundary.
    ("boundary-ignored-by-copier", scenario!("mqtt/routing-changes-ahead-of-retained")),
    // A bridge acknowledges an inbound message before it is committed.
    ("bridge-acks-before-commit", scenario!("mqtt/bridge-across-failovers")),
    // A bridge starts a new local session for each connection.
    ("bridge-drops-backlog", scenario!("mqtt/bridge-across-failovers")),
    // A bridge forwards the messages that it has received.
    ("bridge-loops", scenario!("mqtt/bridge-across-failovers")),
    // The retention budget deletes all segments of the largest partition.
    ("budget-deletes-all", scenario!("mqtt/retention-budget-on-small-disks")),
    // The retention budget leaves the files of deleted segments on the disk.
    ("budget-keeps-files", scenario!("mqtt/retention-budget-on-small-disks")),
    // A lagging subscriber resumes one offset too late.
    ("catch-up-skips-record", scenario!("mqtt/slow-subscribers")),
    // KAFKA-10471, KAFKA-15375: the clean-shutdown marker survives the next startup.
    ("clean-marker-kept", scenario!("power-loss/after-clean-shutdown")),
    // A producer's last batches lose their sequence numbers.
    ("cleaner-forgets-producers", scenario!("compaction/retry-of-compacted-batch")),
    // Kafka consumers do not get a reserved header.
    ("client-id-header-missing", scenario!("mqtt/kafka-and-mqtt-across-failovers")),
    // A commit does not complete the parked fetches.
    ("commit-wakes-no-fetch", SINGLE_NODE),
    // After an unclean election, a follower does not truncate below its high watermark.
    ("committed-never-truncated", CLUSTER),
    // A controller that resumes from a suspend responds from its stale state, because its lease
    // appears valid.
    ("controller-trusts-lease", CLUSTER),
    // A coordinator keeps serving without a lease.
    ("coordinator-ignores-lease", CLUSTER),
    // Frame checksums do not cover the partition, so misdirected records are served.
    ("crc-ignores-partition", scenario!("corruption/misdirected-write-across-partitions")),
    // The replicas of a decommissioned broker are removed without replacement.
    ("decommission-drops-replicas", scenario!("admin/decommission")),
    // A decommissioned broker is unregistered, but remains a voter.
    ("decommission-keeps-voter", scenario!("admin/decommission")),
    // DeleteRecords does not wait for the followers.
    ("deletes-on-leader-only", scenario!("retention/delete-records-across-failovers")),
    // An old release opens a data directory whose `highwater.meta` has a higher level.
    ("directory-level-ignored", scenario!("upgrade/single-node")),
    // The session expiry in DISCONNECT is ignored.
    ("disconnect-expiry-ignored", scenario!("mqtt/sessions-move-between-brokers")),
    // KAFKA-6361, KIP-279: the leader is asked about an epoch that it never had.
    ("divergence-ignored", scenario!("elections/fast-double-failover")),
    // A consumer at the end of an epoch is told that it has diverged.
    ("diverges-at-epoch-end", SINGLE_NODE),
    // A drained broker accepts new MQTT clients.
    ("drain-accepts-clients", scenario!("mqtt/drains")),
    // The wills of the clients that a drain disconnects get no grace period.
    ("drain-publishes-wills", scenario!("mqtt/drains")),
    // A replica outside the ISR and ELR is elected without permission.
    ("elects-outside-isr", scenario!("elections/last-isr-member-fails")),
    // An empty value is stored as null.
    ("empty-value-as-null", SINGLE_NODE),
    // KIP-890: EndTxn keeps the epoch, so a delayed request affects the next transaction.
    ("end-keeps-epoch", scenario!("transactions/late-requests")),
    // A new member gets the backlog of a group that has ended.
    ("ended-group-continues", scenario!("mqtt/shared-group-expires")),
    // KAFKA-7415: a new leader does not record its own epoch.
    ("epoch-not-recorded", scenario!("replication/isolated-leader")),
    // The MQTT sessions that the tailer excludes from a turn catch up from a later offset.
    ("excluded-owner-skips-records", scenario!("mqtt/subscribers-excluded-from-matching")),
    // An expired message is delivered.
    ("expired-message-sent", scenario!("mqtt/clients-vanish")),
    // A new session coordinator continues the timers by its wall clock.
    ("expiry-by-wall-clock", scenario!("mqtt/expiry-across-clock-steps")),
    // A fenced batch is routed again although its old partition has it.
    ("fenced-batch-repeated", scenario!("mqtt/routing-changes-across-failovers")),
    // An upgrade is finalized although a broker is fenced.
    ("finalize-ignores-fenced", scenario!("upgrade/fenced-broker-blocks")),
    // Other brokers are advertised with their first listener.
    ("first-listener-advertised", scenario!("security/revocation-across-failovers")),
    // A Kafka client may write with the producer id of another user.
    ("foreign-producer-id-accepted", scenario!("security/single-node-restarts")),
    // The controller does not authorize a forwarded request.
    ("forwarded-request-unchecked", scenario!("security/revocation-across-failovers")),
    // A resource that one principal has exhausted is denied to all.
    ("headroom-missing", scenario!("security/greedy-sessions")),
    // A partition counts as under-replicated unless every broker has a replica.
    ("health-expects-replicas-everywhere", CLUSTER),
    // An isolated broker judges the cluster by its stale metadata.
    ("health-ignores-isolation", CLUSTER),
    // `/health` reports only the broker's own problems.
    ("health-ignores-other-brokers", CLUSTER),
    // A broker never replaces the first health report of another broker.
    ("health-keeps-first-report", scenario!("disk-faults/low-space-on-follower")),
    // A heartbeat does not restart the session timeout.
    ("heartbeat-keeps-deadline", SINGLE_NODE),
    // `segment.ms` is checked only at an append.
    ("idle-log-never-rolls", scenario!("clients/everything-expires")),
    // KAFKA-14617, KAFKA-15221: an ISR expansion names the broker's latest incarnation, not the
    // one that caught up.
    ("incarnation-read-late", scenario!("replication/alter-isr-with-stale-incarnation")),
    // `sasl.initial.users` still applies after a password has changed.
    ("initial-users-kept", scenario!("security/single-node-restarts")),
    // KAFKA-7128: a replica joins the ISR before it reaches the leader epoch's start offset.
    ("isr-expands-too-early", scenario!("replication/high-watermark-after-restart")),
    // The journal drops the entries of a segment whose fsync failed.
    ("journal-drops-failed-run", scenario!("journal/segment-fsync-fails")),
    // Journal entries are dropped before their segment is fsynced (compare BookKeeper PR 3329).
    ("journal-reclaims-before-fsync", scenario!("journal/segment-fsync-fails")),
    // A silent connection is closed after one keep alive instead of 1.5.
    ("keep-alive-early", scenario!("mqtt/wills-across-failovers")),
    // A corrupt key index file counts as one without matches.
    ("key-index-error-ignored", scenario!("mqtt/corrupt-key-index")),
    // A merge of key index files omits the first one.
    ("key-index-merge-drops-file", scenario!("mqtt/sessions-catch-up-through-index")),
    // `replica.lag.time.max.ms` is read as seconds.
    ("lag-time-in-seconds", CLUSTER),
    // The session is not saved when its connection ends.
    ("last-snapshot-skipped", SINGLE_NODE),
    // A delayed marker ends the producer's next transaction.
    ("late-marker-accepted", scenario!("transactions/late-markers")),
    // The high watermark does not wait for the followers.
    ("leader-commits-alone", scenario!("replication/isolated-leader")),
    // A controller that started from a snapshot renews the lease of a deposed leader.
    ("lease-ignores-snapshot", scenario!("quorum/lease-after-snapshot")),
    // A broker's leadership lease never expires.
    ("lease-never-expires", CLUSTER),
    // After all replicas crash, the first to start leads although its log is shorter (KIP-966).
    ("log-ends-not-compared", scenario!("power-loss/all-brokers-with-bit-rot")),
    // A re-authentication may name another user.
    ("login-changes-user", scenario!("security/single-node-restarts")),
    // Requests are served after `connections.max.reauth.ms`.
    ("login-never-expires", scenario!("security/single-node-restarts")),
    // Before KIP-966: with `min.insync.replicas=1`, a replica that lost its page cache stays in
    // the ISR.
    ("lossy-replica-stays-in-isr", CLUSTER),
    // The connections of a dead broker stay open at their coordinator.
    ("lost-broker-ignored", scenario!("mqtt/session-coordinator-failover")),
    // A replica that lost its oldest segments stays in the ISR.
    ("lost-head-unreported", scenario!("corruption/lost-log-head")),
    // A broker misses a metadata change.
    ("metadata-change-missed", scenario!("admin/topic-changes-across-controller-failovers")),
    // A fetch returns as soon as it has one record.
    ("min-bytes-ignored", SINGLE_NODE),
    // KAFKA-15583, KIP-966: the high watermark advances below `min.insync.replicas`.
    ("min-isr-ignored", scenario!("elections/last-replica-standing")),
    // The ACLs on client ids are not checked.
    ("mqtt-client-id-unchecked", scenario!("security/mqtt-tenants")),
    // Only SUBSCRIBE is authorized, and not each delivery.
    ("mqtt-delivery-unchecked", scenario!("security/mqtt-tenants")),
    // All users share one set of client ids.
    ("mqtt-session-owner-ignored", scenario!("security/mqtt-tenants")),
    // Redpanda PRs 9404, 9597: a repeated upload has the key of an earlier one.
    ("object-key-reused", scenario!("remote/backup-during-compaction")),
    // QoS 0 messages are kept for an offline session.
    ("offline-qos0-delivered", SINGLE_NODE),
    // A clock step expires committed offsets.
    ("offsets-expire-by-wall-clock", scenario!("clocks/steps-expire-nothing")),
    // An open transaction does not hold back the last stable offset.
    ("open-transaction-is-stable", scenario!("transactions/leader-failover")),
    // After all replicas lost their page cache, the metadata does not record the loss.
    ("outage-loss-not-recorded", CLUSTER),
    // A block is unpacked without checking its CRCs.
    ("packed-block-unchecked", scenario!("packing/corrupt-blocks")),
    // The page cache is trusted after a failed fsync and a restart.
    ("page-cache-trusted", scenario!("disk-faults/fsync-error-on-only-replica")),
    // A cached password stays valid after the credential has changed.
    ("password-cache-stale", scenario!("security/single-node-restarts")),
    // KIP-497: the high watermark ignores a proposed ISR.
    ("pending-isr-ignored", scenario!("replication/alter-isr-response-lost")),
    // A new coordinator forgets which connections need a disconnect record.
    ("presence-address-not-loaded", scenario!("mqtt/presence-across-failovers")),
    // A new coordinator drops the presence records that were not published yet.
    ("presence-queue-not-loaded", scenario!("mqtt/presence-across-failovers")),
    // KIP-360: the epoch of an idempotent producer is not compared.
    ("producer-epoch-ignored", SINGLE_NODE),
    // A clock step expires idempotent producers.
    ("producers-expire-by-wall-clock", scenario!("clocks/steps-expire-nothing")),
    // A follower restarts its log without the leader's producer state.
    ("producers-not-copied", scenario!("retention/retry-after-log-restart")),
    // PUBACK is sent before the record is committed.
    ("puback-before-commit", scenario!("mqtt/isolated-leader")),
    // A compressed Kafka batch may carry the header `mqtt.user` into a topic of MQTT publishes.
    ("publisher-header-unchecked", scenario!("security/single-node-restarts")),
    // A PUBREL is not resent after a resume.
    ("pubrel-not-resent", SINGLE_NODE),
    // A tombstone is removed although an absent replica has not seen it, as in Kafka.
    ("purges-without-agreement", scenario!("compaction/replica-misses-tombstones")),
    // A QoS 0 or QoS 1 message overtakes an earlier QoS 2 message of a stored session.
    ("qos2-overtaken", SINGLE_NODE),
    // A QoS 2 PUBLISH that is repeated before PUBREL is stored again.
    ("qos2-replay-stored", scenario!("mqtt/qos2-across-failovers")),
    // An outbound QoS 2 PUBLISH is sent before its packet id is durable.
    ("qos2-sent-before-save", SINGLE_NODE),
    // Each connection gets a token bucket of its own.
    ("quota-per-connection", scenario!("security/single-node-restarts")),
    // A read before the cached records of a remote partition returns those records.
    ("read-cache-skips-gap", scenario!("mqtt/brokers-without-a-replica")),
    // KAFKA-9835: records above the high watermark are served.
    ("reads-uncommitted", scenario!("replication/isolated-leader")),
    // A rebalance moves no replicas to a new broker.
    ("rebalance-only-evacuates", scenario!("admin/decommission")),
    // After `cluster recover`, the peer handshake accepts the nodes of the old quorum.
    ("recover-accepts-old-voters", scenario!("quorum/recover-from-one-disk")),
    // A recovered cluster does not keep the tiered records that its metadata lacks.
    ("recover-drops-tiered-records", scenario!("remote/recover-from-stale-survivor")),
    // `cluster recover` elects a surviving replica without comparing the logs.
    ("recover-elects-any-replica", scenario!("quorum/recover-from-two-of-five")),
    // `cluster recover` aborts the transactions whose commit markers are partly written.
    ("recover-ignores-commits", scenario!("transactions/cluster-recovery")),
    // `cluster recover` continues with the last leader epoch that the survivors know.
    ("recover-reuses-epochs", scenario!("quorum/recover-from-stale-survivor")),
    // A broker that has a controller exits when it meets a recovered node.
    ("recover-stops-healthy-nodes", scenario!("quorum/recover-beside-running-cluster")),
    // Recovery does not verify checksums.
    ("recovery-unchecked", scenario!("power-loss/torn-batches")),
    // KIP-516: replicas are matched by topic name, so a recreated topic has the records of the
    // deleted one.
    ("recreated-topic-keeps-log", CLUSTER),
    // Replay accepts a commit from before its journal file was reused.
    ("recycled-commit-accepted", scenario!("journal/power-losses-while-it-wraps")),
    // A broker that was rolled back keeps the cluster levels of its earlier incarnation.
    ("registration-keeps-levels", scenario!("upgrade/rollback-blocks")),
    // A stored session keeps its saved positions when a replay starts.
    ("replay-position-not-saved", scenario!("mqtt/replay-across-failovers")),
    // A replay also rewinds the session's other subscriptions.
    ("replay-rewinds-others", scenario!("mqtt/replay-across-failovers")),
    // Unacknowledged messages are resent in reverse order.
    ("resend-out-of-order", SINGLE_NODE),
    // A resend has no DUP flag.
    ("resend-without-dup", SINGLE_NODE),
    // Resends do not count against the new receive maximum.
    ("resends-ignore-quota", SINGLE_NODE),
    // A heartbeat's response is sent before the member's record is durable.
    ("responds-before-durable", scenario!("groups/coordinator-fails-during-reconciliation")),
    // KAFKA-9491: the high watermark stays behind after a full truncation.
    ("restart-keeps-watermark", scenario!("retention/follower-log-fully-expired")),
    // A restored MQTT session keeps its producer id, so new messages are taken for duplicates.
    ("restore-keeps-producer-ids", scenario!("remote/backup-of-sessions")),
    // A retained message is deleted before it expires.
    ("retained-expires-early", scenario!("mqtt/retained-across-failovers")),
    // Retained messages are read before their copy has caught up.
    ("retained-read-early", scenario!("mqtt/retained-across-failovers")),
    // A new leader of `__mqtt_retained` charges no one for the messages that it loads.
    ("retained-usage-not-loaded", scenario!("security/retained-limit-across-restarts")),
    // `retention.bytes` deletes one segment too many.
    ("retention-bytes-off-by-one", SINGLE_NODE),
    // `retention.bytes` counts the files of segments that are not packed yet.
    ("retention-counts-plain-bytes", scenario!("retention/restart-before-packing")),
    // `retention.ms` deletes one segment too many.
    ("retention-ms-off-by-one", SINGLE_NODE),
    // A batch is resent with new sequence numbers after a failover.
    ("retry-renumbered", scenario!("mqtt/qos2-across-failovers")),
    // A connection stays open after its credential was changed or deleted.
    ("revoked-login-kept", scenario!("security/mqtt-tenants")),
    // SCRAM's server nonce is constant.
    ("scram-nonce-repeats", scenario!("security/single-node-restarts")),
    // A segment is truncated, replaced or removed while replay can still apply its entries.
    ("sealed-segment-not-released", scenario!("journal/replay-after-packing")),
    // A fetch session with topic ids looks up forgotten partitions by name.
    ("session-forgets-by-name", SINGLE_NODE),
    // KAFKA-9338: only the first fetch of a session is fenced.
    ("session-forgets-epoch", scenario!("admin/reassignment")),
    // A stored session never expires.
    ("session-never-expires", scenario!("mqtt/clients-vanish")),
    // A setting of a higher cluster level is accepted before the upgrade is finalized.
    ("setting-not-gated", scenario!("upgrade/rollback-blocks")),
    // A member of a shared subscription gets assignments that are not durable.
    ("share-assigned-before-save", scenario!("mqtt/shared-group-across-power-losses")),
    // A member that leaves takes its unacknowledged QoS 1 messages with it.
    ("share-drops-unacknowledged", scenario!("mqtt/sessions-move-between-brokers")),
    // An acknowledgement of a share group succeeds before it is durable.
    ("share-group-acks-before-write", scenario!("share-groups/power-losses")),
    // A share group at `read_committed` acquires aborted records.
    ("share-group-delivers-aborted", scenario!("share-groups/transactions")),
    // The leader keeps its copy of a share partition whose offsets were reset or deleted.
    ("share-group-keeps-stale-copy", scenario!("share-groups/resets")),
    // The lock of a record times out after its acceptance, and makes it available again.
    ("share-group-late-lock-timeout", scenario!("share-groups/lock-timeouts")),
    // KAFKA-18494: the records between the stored ranges of a share partition are never acquired.
    ("share-group-skips-gaps", scenario!("share-groups/power-losses")),
    // The first start offset of a share partition is not written before the first response.
    ("share-group-start-unwritten", scenario!("share-groups/latest-across-restart")),
    // The coordinator accepts a write from an earlier load of a share partition.
    ("share-group-write-not-fenced", scenario!("share-groups/late-write")),
    // A group by name reads the new partition of a topic name before the old one.
    ("share-ignores-routing", scenario!("mqtt/shared-group-by-name-across-routing-changes")),
    // A topic name moves to a new member while the old one has unacknowledged messages of it.
    ("share-name-moves-early", scenario!("mqtt/shared-group-by-name")),
    // A message that a member returns is assigned after the later messages of its topic name.
    ("share-name-reordered", scenario!("mqtt/shared-group-by-name")),
    // A restarted single node assigns the QoS 0 messages after its saved position again.
    ("share-repeats-qos0", scenario!("mqtt/shared-group-across-power-losses")),
    // The unacknowledged messages of a member that disconnects go to the others, although its
    // session keeps them.
    ("share-returns-sent", scenario!("mqtt/sessions-move-between-brokers")),
    // A new dispatcher reuses the serials of assignments that were not saved.
    ("share-reuses-serials", scenario!("mqtt/shared-dispatcher-moves")),
    // A leader keeps a replica on a slow disk in the ISR.
    ("slow-disk-stays-in-isr", scenario!("disk-faults/slow-disk")),
    // A metadata snapshot is written at the binary's highest level instead of the cluster's.
    ("snapshot-at-binary-level", scenario!("upgrade/rollback-blocks")),
    // A snapshot of the metadata lacks the ACLs.
    ("snapshot-omits-acls", scenario!("security/single-node-restarts")),
    // A metadata snapshot lacks the cluster level.
    ("snapshot-omits-level", scenario!("upgrade/single-node")),
    // A member may commit any partition with an old member epoch.
    ("stale-epoch-commits", SINGLE_NODE),
    // A follower accepts a response from another leader epoch.
    ("stale-fetch-accepted", scenario!("replication/stale-fetch-response")),
    // KAFKA-10284: the new member id of a restarted static member is not written to the log.
    ("static-rejoin-unwritten", SINGLE_NODE),
    // A copy of a data directory deletes the objects of the original.
    ("store-token-ignored", scenario!("remote/copy-beside-running-cluster")),
    // The cleaned file replaces its inputs before it is fsynced.
    ("swap-without-fsync", scenario!("compaction/power-loss-on-only-replica")),
    // A CONNECT does not close the connections on other brokers.
    ("takeover-local-only", scenario!("mqtt/takeover-across-brokers")),
    // After a restart, the term is taken from the last entry.
    ("term-forgotten", CLUSTER),
    // Redpanda PR 7819: a read from the tier lists only the aborts that the local log has.
    ("tier-aborts-from-local-log", scenario!("remote/transactions-across-failovers")),
    // KAFKA-20732: `retention.bytes` counts uploaded segments both on disk and in the tier.
    ("tier-bytes-counted-twice", scenario!("remote/retention-across-failovers")),
    // Redpanda PR 10099: an expired chunk is deleted while the committed manifest lists it.
    ("tier-deletes-before-commit", scenario!("remote/retention-across-failovers")),
    // KAFKA-15351: a new leader takes its local start offset for the log start offset.
    ("tier-starts-confused", scenario!("remote/transactions-across-failovers")),
    // Transactional ids never expire.
    ("transactional-ids-stay", scenario!("clients/everything-expires")),
    // KAFKA-1211, KIP-101: a follower truncates to its high watermark.
    ("truncates-to-high-watermark", scenario!("power-loss/all-brokers")),
    // KAFKA-5634: retention deletes uncommitted records.
    ("uncommitted-expires", scenario!("retention/uncommitted-records")),
    // KAFKA-6857: a leader returns its log end offset for an unknown epoch.
    ("unknown-epoch-passes", scenario!("replication/short-lived-leader-epoch")),
    // The plain file is removed just before the packed one is renamed, with no await in between.
    ("unlinks-before-rename", scenario!("packing/crash-before-swap")),
    // KIP-447: OffsetFetch ignores `require_stable`.
    ("unstable-offset-served", scenario!("transactions/consume-transform-produce")),
    // A follower reports its log end offset as fsynced.
    ("unsynced-reported-as-synced", scenario!("power-loss/all-brokers")),
    // User properties are not stored.
    ("user-properties-dropped", scenario!("mqtt/kafka-and-mqtt-across-failovers")),
    // CreatePartitions ignores `validate_only`.
    ("validate-only-ignored", SINGLE_NODE),
    // A vote for another node is not written to the Raft log.
    ("vote-not-persisted", CLUSTER),
    // A lagging consumer waits for `min_bytes` at the end of each segment.
    ("waits-at-segment-end", SINGLE_NODE),
    // A will is published after a normal DISCONNECT.
    ("will-after-disconnect", scenario!("mqtt/wills-across-failovers")),
    // The will delay is ignored.
    ("will-delay-ignored", SINGLE_NODE),
    // A client's own retained message supersedes its will.
    ("will-superseded-by-own-message", scenario!("mqtt/wills-not-superseded")),
    // A restarted single node accepts clients before it has published its wills.
    ("wills-not-awaited", scenario!("mqtt/wills-after-restart")),
    // KIP-890: a fenced producer's batch opens a transaction that no marker ends.
    ("zombie-verified", scenario!("transactions/late-requests")),
];
