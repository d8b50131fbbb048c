// Tests the permanent loss of a broker. It kills broker 3.

import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import org.apache.kafka.clients.admin.ListTopicsOptions;
import org.apache.kafka.clients.admin.NewPartitionReassignment;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.tools.ClusterTool;
import org.apache.kafka.tools.TopicCommand;
import org.apache.kafka.tools.reassign.ReassignPartitionsCommand;

class Loss {
    static void a_lost_broker_is_replaced_and_forgotten(Cluster cluster) throws Exception {
        String singleReplica = cluster.placed("single", List.of(3));
        String pair = cluster.placed("pair", List.of(1, 2));
        var producer = cluster.producer(Map.of("acks", "all"));
        producer.send(new ProducerRecord<>(singleReplica, 0, null, new byte[1])).get();
        cluster.kill(3);
        String leaderless = "Topic: " + singleReplica + "\tPartition: 0\tLeader: none\tReplicas: 3\t";
        World.eventually(() -> cluster.tool(TopicCommand::main, "--describe", "--unavailable-partitions")
            .contains(leaderless), "a partition without a leader");
        cancelled(cluster, pair);
        rescued(cluster, singleReplica);
        moved(cluster, 3);
        World.equal(cluster.tool(ClusterTool::main, "unregister", "--id", "3"), "Broker 3 is no longer registered.",
            "the tool's output");
        World.eventually(() -> !cluster.tool(ClusterTool::main, "list-endpoints", "--include-fenced-brokers").lines()
            .anyMatch(line -> line.startsWith("3 ")), "broker 3 is forgotten");
        producer.send(new ProducerRecord<>(pair, 0, null, new byte[1])).get();
        World.equal(cluster.read(pair, 1).size(), 1, "records read with two brokers");
    }

    /** A reassignment to an unavailable broker never completes, but can be cancelled. */
    static void cancelled(Cluster cluster, String topic) throws Exception {
        cluster.reassign(topic, 0, List.of(1, 3));
        World.equal(cluster.tool(ReassignPartitionsCommand::main, "--list"), "Current partition reassignments:\n"
            + topic + "-0: replicas: 1,3,2. adding: 3. removing: 2.", "the list");
        String file = Cluster.file("{\"version\":1,\"partitions\":[{\"topic\":\"" + topic
            + "\",\"partition\":0,\"replicas\":[1,3]}]}");
        String verified = Moves.reassign(cluster, "--verify", file);
        World.check(verified.contains("Reassignment of partition " + topic + "-0 is still in progress."), verified);
        // Else the tool would clear throttles on broker 3, too, which is gone.
        String cancelled = Moves.reassign(cluster, "--cancel", file, "--preserve-throttles");
        String done = "Successfully cancelled partition reassignment for: " + topic + "-0";
        World.check(cancelled.startsWith(done), cancelled);
        World.eventually(() -> Set.copyOf(cluster.replicas(topic, 0)).equals(Set.of(1, 2)), "the old replicas");
    }

    /** Data held only by the lost broker is gone; an unclean election makes a new replica the leader. */
    static void rescued(Cluster cluster, String topic) throws Exception {
        cluster.reassign(topic, 0, List.of(1));
        World.eventually(() -> cluster.replicas(topic, 0).contains(1), "a new replica");
        World.equal(Moves.elect(cluster, "unclean", topic),
            "Successfully completed leader election (UNCLEAN) for partitions " + topic + "-0", "the election");
        World.eventually(() -> cluster.leader(topic, 0) == 1, "broker 1 leads");
        World.equal(Traffic.offsets(cluster, topic, "latest"), List.of(topic + ":0:0"), "the log's end");
    }

    /** Reassigns every partition with a replica on {@code from} to brokers 1 and 2, or to broker 1 only. */
    static void moved(Cluster cluster, int from) throws Exception {
        var names = cluster.admin.listTopics(new ListTopicsOptions().listInternal(true)).names().get();
        Map<TopicPartition, Optional<NewPartitionReassignment>> moves = new HashMap<>();
        for (var topic : cluster.admin.describeTopics(names).allTopicNames().get().values()) {
            for (var one : topic.partitions()) {
                if (Cluster.ids(one.replicas()).contains(from)) {
                    List<Integer> left = one.replicas().size() == 1 ? List.of(1) : List.of(1, 2);
                    moves.put(new TopicPartition(topic.name(), one.partition()),
                        Optional.of(new NewPartitionReassignment(left)));
                }
            }
        }
        cluster.admin.alterPartitionReassignments(moves).all().get();
        World.eventually(() -> cluster.admin.listPartitionReassignments().reassignments().get().isEmpty(), "their end");
    }
}
