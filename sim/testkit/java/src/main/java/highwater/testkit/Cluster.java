package highwater.testkit;

import java.io.IOException;
import java.net.HttpURLConnection;
import java.net.Proxy;
import java.net.URI;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import tools.jackson.core.JacksonException;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.ObjectMapper;

/**
 * An in-memory Kafka and MQTT cluster with fault injection. Failures are {@link IllegalStateException}s.
 * The operations are listed in Highwater's docs/users/testkit.md.
 */
public final class Cluster implements AutoCloseable {
    /** The listeners of one broker, as HOST:PORT. */
    public record Node(int id, String kafka, String mqtt) {}

    /** A committed record. The key of an MQTT message is its topic name. */
    public record StoredRecord(int partition, long offset, long timestamp, byte[] key, byte[] value, List<Header> headers) {}

    /** A header of a record. */
    public record Header(String key, byte[] value) {}

    private record Addresses(String bootstrap, String control, List<Node> nodes) {}

    private static final ObjectMapper JSON = new ObjectMapper();

    private final Process process;
    private final Addresses addresses;

    /**
     * Runs the binary that HIGHWATER_TEST_KIT names, or else {@code highwater-testkit} from the PATH.
     *
     * @param options those of the binary, such as {@code --nodes=5}
     */
    public Cluster(String... options) {
        String given = System.getenv().getOrDefault("HIGHWATER_TEST_KIT", "");
        String binary = given.isEmpty() ? "highwater-testkit" : given;
        var command = new ArrayList<>(List.of(binary, "--exit-with-stdin"));
        command.addAll(List.of(options));
        try {
            process = new ProcessBuilder(command).start();
        } catch (IOException error) {
            throw new IllegalStateException(
                    "cannot run the binary " + binary + ": put it on the PATH, or set HIGHWATER_TEST_KIT to its path", error);
        }
        try (var output = process.inputReader()) {
            String line = output.readLine();
            if (line == null) throw new IOException("the binary printed no addresses");
            addresses = JSON.readValue(line, Addresses.class);
        } catch (IOException | JacksonException error) {
            throw new IllegalStateException("the cluster did not start: " + stop(), error);
        }
    }

    /** Returns the value for {@code bootstrap.servers}. */
    public String bootstrap() {
        return addresses.bootstrap();
    }

    /** Returns the brokers, in the order of their ids. */
    public List<Node> nodes() {
        return addresses.nodes();
    }

    /** Runs an operation without arguments, such as {@code heal}. */
    public JsonNode call(String operation) {
        return call(operation, Map.of());
    }

    /** Runs an operation, such as {@code kill}. The result can be an argument of a later operation. */
    public JsonNode call(String operation, Map<String, ?> arguments) {
        try {
            byte[] body = JSON.writeValueAsBytes(arguments);
            var url = URI.create(addresses.control() + "/" + operation).toURL();
            var connection = (HttpURLConnection) url.openConnection(Proxy.NO_PROXY);
            connection.setDoOutput(true);
            connection.getOutputStream().write(body);
            if (connection.getResponseCode() == HttpURLConnection.HTTP_OK) return JSON.readTree(connection.getInputStream());
            throw new IllegalStateException(operation + ": " + JSON.readTree(connection.getErrorStream()).path("error").asString());
        } catch (IOException | JacksonException error) {
            throw new IllegalStateException(operation + ": " + (process.isAlive() ? error : "the cluster has stopped"), error);
        }
    }

    /** Returns what a {@code read_committed} consumer would read, ordered by partition and offset. */
    public List<StoredRecord> records(String topic) {
        return List.of(JSON.convertValue(call("records", Map.of("topic", topic)), StoredRecord[].class));
    }

    /** Stops the cluster. Fails if a broker has panicked. */
    @Override
    public void close() {
        String errors = stop();
        int code = process.onExit().join().exitValue();
        if (code != 0) throw new IllegalStateException("the cluster has failed (exit code " + code + "): " + errors);
    }

    /** Returns the standard error of the binary. */
    private String stop() {
        try (var errors = process.getErrorStream()) {
            process.getOutputStream().close();
            return new String(errors.readAllBytes(), StandardCharsets.UTF_8);
        } catch (IOException error) {
            return error.toString();
        }
    }
}
