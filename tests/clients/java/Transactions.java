// Transaction tests of the Java client, which uses transaction version 2 (KIP-890).

import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Set;
import org.apache.kafka.clients.admin.ListOffsetsOptions;
import org.apache.kafka.clients.admin.OffsetSpec;
import org.apache.kafka.clients.admin.TransactionDescription;
import org.apache.kafka.clients.admin.TransactionState;
import org.apache.kafka.clients.consumer.CommitFailedException;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.IsolationLevel;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.errors.InvalidProducerEpochException;
import org.apache.kafka.common.errors.ProducerFencedException;
import org.apache.kafka.common.errors.TimeoutException;

class Transactions {
    static final Map<String, Object> COMMITTED = Map.of("isolation.level", "read_committed");

    static void read_committed_skips_aborted_transactions_in_every_partition(World world) throws Exception {
        String topic = world.topic("transactions", 2);
        var producer = producer(world, World.fresh("id"), 60_000);
        for (String value : List.of("first", "aborted", "last")) {
            transact(producer, topic, value);
            producer.send(new ProducerRecord<>(topic, 1, null, Records.bytes(value))).get();
            if (value.equals("aborted")) {
                producer.abortTransaction();
            } else {
                producer.commitTransaction();
            }
        }
        // Each marker takes one offset.
        World.equal(read(world, topic, 2, 4, COMMITTED), "0@0=first 0@4=last 1@0=first 1@4=last", "committed records");
        World.equal(read(world, topic, 1, 3, Map.of()), "0@0=first 0@2=aborted 0@4=last", "uncommitted records");
    }

    static void every_transaction_has_a_new_producer_epoch(World world) throws Exception {
        var features = world.admin.describeFeatures().featureMetadata().get().finalizedFeatures();
        World.equal(features.get("transaction.version").maxVersionLevel(), (short) 2, "transaction.version");
        String topic = world.topic("epochs", 1);
        String id = World.fresh("id");
        var producer = producer(world, id, 60_000);
        for (int epoch = 0; epoch < 20; epoch++) {
            transact(producer, topic, "" + epoch);
            World.equal(describe(world, id).producerEpoch(), epoch, "producer epoch");
            producer.commitTransaction();
        }
        World.equal(world.read(topic, 1, 20, COMMITTED).get(19).offset(), 38L, "offset of the last record");
    }

    static void an_open_transaction_holds_back_read_committed(World world) throws Exception {
        String topic = world.topic("open", 1);
        var plain = world.producer(Map.of());
        var producer = producer(world, World.fresh("id"), 60_000);
        plain.send(new ProducerRecord<>(topic, Records.bytes("before"))).get();
        transact(producer, topic, "open");
        plain.send(new ProducerRecord<>(topic, Records.bytes("after"))).get();
        World.equal(lastStableOffset(world, topic), 1L, "last stable offset");
        try (var consumer = world.consumer(COMMITTED)) {
            consumer.assign(List.of(new TopicPartition(topic, 0)));
            World.equal(World.take(consumer, 1).size(), 1, "records before the commit");
            World.equal(consumer.poll(Duration.ofSeconds(1)).count(), 0, "records at the last stable offset");
            producer.commitTransaction();
            World.equal(World.take(consumer, 2).stream().map(one -> new String(one.value())).toList(),
                List.of("open", "after"), "records after the commit");
        }
    }

    static void a_second_instance_fences_the_first_and_aborts_its_transaction(World world) throws Exception {
        String topic = world.topic("fenced", 1);
        String id = World.fresh("id");
        var first = producer(world, id, 60_000);
        transact(first, topic, "zombie");
        var second = producer(world, id, 60_000);
        transact(second, topic, "successor");
        World.refused(() -> commit(first), ProducerFencedException.class, "the commit of the fenced producer");
        second.commitTransaction();
        World.equal(read(world, topic, 1, 1, COMMITTED), "0@2=successor", "committed records");
    }

    static void the_coordinator_aborts_a_transaction_that_times_out(World world) throws Exception {
        String topic = world.topic("timeout", 1);
        String id = World.fresh("id");
        var producer = producer(world, id, 5_000);
        transact(producer, topic, "late");
        World.eventually(() -> describe(world, id).state() == TransactionState.COMPLETE_ABORT, "the abort");
        World.refused(() -> producer.send(new ProducerRecord<>(topic, Records.bytes("later"))).get(),
            InvalidProducerEpochException.class, "a record after the timeout");
        World.refused(() -> commit(producer), KafkaException.class, "the commit after the timeout");
        world.producer(Map.of()).send(new ProducerRecord<>(topic, Records.bytes("after"))).get();
        World.equal(read(world, topic, 1, 1, COMMITTED), "0@2=after", "committed records");
    }

    static void offsets_sent_to_a_transaction_take_effect_only_if_it_commits(World world) throws Exception {
        TopicPartition source = new TopicPartition(world.topic("source", 1), 0);
        String sink = world.topic("sink", 1);
        Map<String, Object> group = Map.of("group.id", World.fresh("g"));
        var producer = producer(world, World.fresh("id"), 60_000);
        try (var member = world.consumer(group)) {
            member.subscribe(List.of(source.topic()));
            World.eventually(() -> member.poll(Duration.ofMillis(100)).isEmpty() && !member.assignment().isEmpty(),
                "an assignment");
            // Completes the OffsetFetch request that poll() began; committed() would reuse its response.
            member.position(source);
            transact(producer, sink, "committed");
            producer.sendOffsetsToTransaction(Map.of(source, new OffsetAndMetadata(3)), member.groupMetadata());
            producer.commitTransaction();
            transact(producer, sink, "aborted");
            producer.sendOffsetsToTransaction(Map.of(source, new OffsetAndMetadata(7)), member.groupMetadata());
            // The consumer retries on UNSTABLE_OFFSET_COMMIT.
            World.refused(() -> member.committed(Set.of(source), Duration.ofSeconds(1)), TimeoutException.class,
                "fetching an offset that a transaction is about to change");
            producer.abortTransaction();
            World.equal(member.committed(Set.of(source)).get(source).offset(), 3L, "offset after the abort");

            // KIP-447: the group fences a producer whose consumer is no longer a member.
            var former = member.groupMetadata();
            member.unsubscribe();
            World.eventually(() -> world.admin.describeConsumerGroups(List.of(former.groupId())).all().get()
                .get(former.groupId()).members().isEmpty(), "an empty group");
            transact(producer, sink, "zombie");
            World.refused(() -> {
                producer.sendOffsetsToTransaction(Map.of(source, new OffsetAndMetadata(9)), former);
                return null;
            }, CommitFailedException.class, "offsets of a former member");
            producer.abortTransaction();
            World.equal(member.committed(Set.of(source)).get(source).offset(), 3L, "offset after the fenced commit");
        }
    }

    /** An initialised transactional producer. */
    static KafkaProducer<byte[], byte[]> producer(World world, String id, int timeoutMs) {
        var producer = world.producer(Map.of("transactional.id", id, "transaction.timeout.ms", timeoutMs));
        producer.initTransactions();
        return producer;
    }

    /** Begins a transaction, sends one record to partition 0 and leaves the transaction open. */
    static void transact(KafkaProducer<byte[], byte[]> producer, String topic, String value) throws Exception {
        producer.beginTransaction();
        producer.send(new ProducerRecord<>(topic, 0, null, Records.bytes(value))).get();
    }

    static Object commit(KafkaProducer<byte[], byte[]> producer) {
        producer.commitTransaction();
        return null;
    }

    static TransactionDescription describe(World world, String id) throws Exception {
        return world.admin.describeTransactions(List.of(id)).description(id).get();
    }

    static long lastStableOffset(World world, String topic) throws Exception {
        TopicPartition where = new TopicPartition(topic, 0);
        var options = new ListOffsetsOptions(IsolationLevel.READ_COMMITTED);
        return world.admin.listOffsets(Map.of(where, OffsetSpec.latest()), options).partitionResult(where).get().offset();
    }

    /** The first {@code count} records as {@code partition@offset=value}, sorted. */
    static String read(World world, String topic, int partitions, int count, Map<String, Object> extra) {
        return String.join(" ", world.read(topic, partitions, count, extra).stream()
            .map(one -> one.partition() + "@" + one.offset() + "=" + new String(one.value())).sorted().toList());
    }
}
