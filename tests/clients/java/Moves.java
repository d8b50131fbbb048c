// Tests of replica placement, reassignment and leader election with Kafka's tools.

import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.TreeSet;
import java.util.regex.MatchResult;
import java.util.regex.Pattern;
import java.util.stream.Stream;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.tools.LeaderElectionCommand;
import org.apache.kafka.tools.LogDirsCommand;
import org.apache.kafka.tools.TopicCommand;
import org.apache.kafka.tools.reassign.ReassignPartitionsCommand;

class Moves {
    /** A partition as kafka-topics describes it: number, leader, replicas, in-sync replicas. */
    static final Pattern ROW =
        Pattern.compile("\tPartition: (\\d+)\tLeader: (\\S+)\tReplicas: ([\\d,]*)\tIsr: ([\\d,]*)\t");

    static void kafka_topics_spreads_replicas_and_leaders(Cluster cluster) throws Exception {
        String topic = World.fresh("spread");
        World.equal(cluster.tool(TopicCommand::main, "--create", "--topic", topic, "--partitions", "3",
            "--replication-factor", "3"), "Created topic " + topic + ".", "the tool's output");
        String described = cluster.tool(TopicCommand::main, "--describe", "--topic", topic);
        World.check(described.contains("\tPartitionCount: 3\tReplicationFactor: 3\t"), described);
        List<MatchResult> rows = ROW.matcher(described).results().toList();
        Set<String> leaders = new TreeSet<>();
        for (MatchResult row : rows) {
            leaders.add(row.group(2));
            World.check(row.group(3).startsWith(row.group(2)), "the first replica does not lead: " + described);
            World.equal(new TreeSet<>(List.of(row.group(3).split(","))), Set.of("1", "2", "3"), "replicas");
            World.equal(new TreeSet<>(List.of(row.group(4).split(","))), Set.of("1", "2", "3"), "in sync");
        }
        World.equal(leaders, Set.of("1", "2", "3"), "leaders");
        for (String trouble : List.of("under-replicated", "unavailable", "under-min-isr", "at-min-isr")) {
            World.equal(cluster.tool(TopicCommand::main, "--describe", "--topic", topic,
                "--" + trouble + "-partitions"), "", trouble);
        }
        String refusal = cluster.refusedTool(TopicCommand::main, "--create", "--topic", World.fresh("wide"),
            "--replication-factor", "4");
        World.check(refusal.contains("Unable to replicate the partition 4 time(s)"), refusal);
    }

    static void kafka_reassign_partitions_moves_records(Cluster cluster) throws Exception {
        String topic = cluster.placed("move", List.of(1), List.of(2));
        var producer = cluster.producer(Map.of());
        for (int i = 0; i < 200; i++) {
            producer.send(new ProducerRecord<>(topic, i % 2, null, Records.bytes("" + i)));
        }
        producer.flush();
        String generated = cluster.tool(ReassignPartitionsCommand::main, "--generate", "--broker-list", "3",
            "--topics-to-move-json-file", Cluster.file("{\"version\":1,\"topics\":[{\"topic\":\"" + topic + "\"}]}"));
        String proposal = Cluster.file(generated.substring(generated.lastIndexOf('\n') + 1));
        String executed = reassign(cluster, "--execute", proposal);
        String begun = "Successfully started partition reassignments for " + topic + "-0," + topic + "-1";
        World.check(executed.endsWith(begun), executed);
        awaitMoves(cluster, proposal, topic);
        World.equal(cluster.tool(ReassignPartitionsCommand::main, "--list"), "No partition reassignments found.",
            "the list");
        World.eventually(() -> holders(cluster, topic).equals(Set.of(3)), "broker 3 alone has the files");

        String wide = Cluster.file(Files.readString(Path.of(proposal)).replaceAll(",\"log_dirs\":\\[[^]]*]", "")
            .replace("\"replicas\":[3]", "\"replicas\":[2,3,1]"));
        String refusal = cluster.refusedTool(ReassignPartitionsCommand::main, "--execute", "--reassignment-json-file",
            wide, "--disallow-replication-factor-change");
        World.check(refusal.contains("Error reassigning partition(s):\n" + topic + "-0: "), refusal);
        reassign(cluster, "--execute", wide);
        awaitMoves(cluster, wide, topic);
        World.equal(holders(cluster, topic), Set.of(1, 2, 3), "brokers with files of the topic");
        World.equal(cluster.read(topic, 2, 200, Map.of()).size(), 200, "records");
    }

    /** Runs kafka-reassign-partitions with the action {@code what} on {@code file} and returns its output. */
    static String reassign(Cluster cluster, String what, String file, String... more) throws Exception {
        var told = Stream.concat(Stream.of(what, "--reassignment-json-file", file), Stream.of(more));
        return cluster.tool(ReassignPartitionsCommand::main, told.toArray(String[]::new));
    }

    /** Waits until the tool reports both reassignments as complete; brokers learn this at different times. */
    static void awaitMoves(Cluster cluster, String file, String topic) throws Exception {
        World.eventually(() -> {
            String verified = reassign(cluster, "--verify", file);
            return verified.contains("Reassignment of partition " + topic + "-0 is completed.")
                && verified.contains("Reassignment of partition " + topic + "-1 is completed.");
        }, "the end of the moves");
    }

    /** Returns the brokers that store files of the topic, according to kafka-log-dirs. */
    static Set<Integer> holders(Cluster cluster, String topic) throws Exception {
        String told = cluster.tool(LogDirsCommand::main, "--describe", "--broker-list", "1,2,3", "--topic-list", topic);
        Set<Integer> holders = new TreeSet<>();
        var brokers = new com.fasterxml.jackson.databind.ObjectMapper()
            .readTree(told.substring(told.lastIndexOf('\n') + 1)).get("brokers");
        for (var broker : brokers) {
            World.check(broker.get("logDirs").get(0).get("error").isNull(), told);
            if (!broker.get("logDirs").get(0).get("partitions").isEmpty()) {
                holders.add(broker.get("broker").asInt());
            }
        }
        return holders;
    }

    static void kafka_leader_election_has_the_first_replica_lead(Cluster cluster) throws Exception {
        String topic = cluster.placed("elect", List.of(1, 2, 3));
        cluster.reassign(topic, 0, List.of(2, 3, 1));
        World.equal(cluster.leader(topic, 0), 1, "leader after the new order");
        String done = "Successfully completed leader election (PREFERRED) for partitions " + topic + "-0";
        World.equal(elect(cluster, "preferred", topic), done, "the first election");
        World.eventually(() -> cluster.leader(topic, 0) == 2, "broker 2 leads");
        String needless = "Valid replica already elected for partitions " + topic + "-0";
        World.equal(elect(cluster, "preferred", topic), needless, "the second election");
        World.equal(elect(cluster, "unclean", topic), needless, "an unclean election with a leader");
        String unknown = cluster.refusedTool(LeaderElectionCommand::main, "--election-type", "preferred", "--topic",
            World.fresh("x"), "--partition", "0");
        World.check(unknown.contains("UnknownTopicOrPartitionException"), unknown);
    }

    static String elect(Cluster cluster, String type, String topic) throws Exception {
        return cluster.tool(LeaderElectionCommand::main, "--election-type", type, "--topic", topic, "--partition", "0");
    }
}
