import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.nio.file.Files;
import java.time.Duration;
import java.util.List;
import java.util.stream.Collectors;

/** Two servers from Debian's package. Each round is a replicated table. */
public class ClickHouse extends Trial {
    final int[] ports = new int[2];
    final Process[] nodes = new Process[2];
    final HttpClient client = HttpClient.newHttpClient();
    /** The first table that both have. The rounds before it may have come before they listened. */
    volatile String firstTable;

    void startNode(int id) throws Exception {
        nodes[id] = process("node" + id, List.of("clickhouse-server",
            "--config-file=" + dir.resolve("node" + id + "/config.xml")));
    }

    @Override void start() throws Exception {
        String nodes = List.of(servers.split(",")).stream().map(server -> "<node><host>"
            + server.replace(":", "</host><port>") + "</port></node>").collect(Collectors.joining());
        for (int id = 0; id < ports.length; id++) {
            ports[id] = freePort();
            String home = Files.createDirectories(dir.resolve("node" + id)).toString();
            file("node" + id + "/config.xml",
                "<yandex><logger><level>warning</level><console>1</console></logger>",
                "<path>" + home + "/</path><tmp_path>" + home + "/tmp/</tmp_path>",
                "<listen_host>127.0.0.1</listen_host><http_port>" + ports[id] + "</http_port>",
                "<interserver_http_host>127.0.0.1</interserver_http_host>",
                "<interserver_http_port>" + freePort() + "</interserver_http_port>",
                "<tcp_port>" + freePort() + "</tcp_port><mark_cache_size>10000000</mark_cache_size>",
                "<users_config>users.xml</users_config>",
                "<default_profile>default</default_profile>",
                "<zookeeper>" + nodes + "<session_timeout_ms>6000</session_timeout_ms>",
                "<identity>system:secret</identity></zookeeper></yandex>");
            file("node" + id + "/users.xml",
                "<yandex><profiles><default><insert_quorum>2</insert_quorum></default></profiles>",
                "<quotas><default/></quotas><users><default><password/><profile>default</profile>",
                "<quota>default</quota><networks><ip>127.0.0.1</ip></networks></default></users>",
                "</yandex>");
            startNode(id);
        }
    }

    String query(int id, String text) throws Exception {
        HttpRequest request = HttpRequest.newBuilder(URI.create("http://127.0.0.1:" + ports[id]))
            .timeout(Duration.ofSeconds(20)).POST(HttpRequest.BodyPublishers.ofString(text)).build();
        HttpResponse<String> answer = client.send(request, HttpResponse.BodyHandlers.ofString());
        if (answer.statusCode() != 200) throw new IllegalStateException(text + ": " + answer.body());
        return answer.body();
    }

    @Override void write(String name, List<String> entries) throws Exception {
        for (int id = 0; id < ports.length; id++) {
            query(id, "CREATE TABLE " + name + " (entry String) ENGINE = ReplicatedMergeTree('/tables/"
                + name + "', '" + id + "') ORDER BY entry");
        }
        // It's acknowledged when both have it.
        query(0, "INSERT INTO " + name + " VALUES ('" + String.join("'), ('", entries) + "')");
        if (firstTable == null) firstTable = name;
    }

    @Override void extend(int number) throws Exception {
        // A merge between a backup and the deletion would make the backup outdated.
        for (int id = 0; id < ports.length && number == 1; id++) {
            query(id, "CREATE TABLE kept (entry String) ENGINE = ReplicatedMergeTree('/kept', '" + id
                + "') ORDER BY entry SETTINGS max_replicated_merges_in_queue = 0");
        }
        // A table is read-only until it has a new session. It ignores a repeated insert.
        for (String entry : entries(number)) await("a row", () -> query(0, "INSERT INTO kept (entry) VALUES ('" + entry + "')").isEmpty());
        // In this version, a replica misses changes to the columns once it has had a new session.
        for (int id : List.of(0, 1)) await("a restart", () -> query(id, "SYSTEM RESTART REPLICA default.kept").isEmpty());
        String column = "column" + number;
        await("a new column", () -> query(1, "DESCRIBE kept").contains(column)
            || query(0, "ALTER TABLE kept ADD COLUMN " + column + " UInt8").isEmpty());
        // Once its parts are merged, the table drops rows that get an old block number.
        await("a merge", () -> query(0, "OPTIMIZE TABLE kept").isEmpty()
            && query(0, "SELECT min(level) > 0 FROM system.parts WHERE table = 'kept' AND active AND min_block_number = 0").equals("1\n"));
    }

    /** Only what both have counts. */
    @Override List<String> read(String name) throws Exception {
        List<String> entries = query(0, "SELECT entry FROM " + name).lines().sorted().toList();
        List<String> others = query(1, "SELECT entry FROM " + name).lines().sorted().toList();
        return entries.equals(others) ? entries : List.of();
    }

    /** The replica that leads the first table. */
    int leader() throws Exception {
        for (int id = 0; id < ports.length; id++) {
            if (!nodes[id].isAlive()) continue;
            String text = "SELECT is_leader FROM system.replicas WHERE table = '" + firstTable + "'";
            if (query(id, text).equals("1\n")) return id;
        }
        return -1;
    }

    @Override void fail() throws Exception {
        // A server without ZooKeeper doesn't lead.
        await("a leader", () -> leader() >= 0);
        int old = leader();
        nodes[old].destroyForcibly().waitFor();
        await("another leader", () -> leader() == 1 - old);
        startNode(old);
    }

    public static void main(String[] args) throws Exception {
        new ClickHouse().run(args);
    }
}
