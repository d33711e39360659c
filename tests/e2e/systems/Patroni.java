import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.stream.Stream;

/** Two servers of Debian's PostgreSQL with synchronous replication. Each round is a table. */
public class Patroni extends Trial {
    final int[] ports = new int[2];
    final int[] webPorts = new int[2];
    final Process[] nodes = new Process[2];
    final HttpClient web = HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1).build();
    Path programs;

    /**
     * PostgreSQL refuses to run as root, and would outlive Patroni. In these namespaces, it has another
     * user, and all processes die together, as on a machine that fails.
     */
    void startNode(int id) throws Exception {
        nodes[id] = process("node" + id, List.of("unshare", "--map-user=65534", "--map-group=65534",
            "--pid", "--mount-proc", "--kill-child",
            System.getenv("TRIAL_PYTHON"), "-m", "patroni", "node" + id + ".yml"));
    }

    @Override void start() throws Exception {
        try (Stream<Path> versions = Files.list(Path.of("/usr/lib/postgresql"))) {
            programs = versions.max(Path::compareTo).orElseThrow().resolve("bin");
        }
        for (int id = 0; id < nodes.length; id++) {
            ports[id] = freePort();
            webPorts[id] = freePort();
            String address = "'127.0.0.1:" + ports[id] + "'";
            String webAddress = "'127.0.0.1:" + webPorts[id] + "'";
            file("node" + id + ".yml",
                "scope: trial",
                "name: node" + id,
                "zookeeper:",
                "  hosts: ['" + servers.replace(",", "', '") + "']",
                "  auth_data: {digest: 'system:secret'}",
                "restapi: {listen: " + webAddress + ", connect_address: " + webAddress + "}",
                "watchdog: {mode: 'off'}",
                "bootstrap:",
                "  initdb: [data-checksums, no-sync]",
                "  dcs:",
                // Patroni allows no shorter sessions.
                "    ttl: 20",
                "    loop_wait: 2",
                "    retry_timeout: 8",
                "    synchronous_mode: true",
                "    synchronous_mode_strict: true",
                "    postgresql: {use_pg_rewind: true}",
                "postgresql:",
                "  listen: " + address,
                "  connect_address: " + address,
                "  bin_dir: " + programs,
                "  data_dir: " + dir.resolve("data" + id),
                "  pgpass: " + dir.resolve("pgpass" + id),
                "  parameters: {unix_socket_directories: '', dynamic_shared_memory_type: mmap}",
                "  pg_hba: [host all all 127.0.0.1/32 trust, host replication all 127.0.0.1/32 trust]",
                "  authentication: {superuser: {username: postgres}, replication: {username: copier}}");
            startNode(id);
        }
        awaitBoth();
    }

    /** Whether a node has a role, by Patroni's page for it. */
    boolean is(int id, String role) throws Exception {
        URI page = URI.create("http://127.0.0.1:" + webPorts[id] + "/" + role);
        HttpRequest request = HttpRequest.newBuilder(page).timeout(Duration.ofSeconds(20)).build();
        return web.send(request, HttpResponse.BodyHandlers.discarding()).statusCode() == 200;
    }

    /** Only a synchronous standby may take over. */
    void awaitBoth() throws Exception {
        await("a synchronous standby", () -> is(0, "sync") || is(1, "sync"));
    }

    /** Runs a statement on the primary. */
    List<String> query(String text) throws Exception {
        String primary = "host=127.0.0.1,127.0.0.1 port=" + ports[0] + "," + ports[1]
            + " user=postgres target_session_attrs=read-write";
        Process psql = new ProcessBuilder(programs.resolve("psql").toString(), "-XqAt", "-c", text, primary)
            .redirectErrorStream(true).start();
        String output = new String(psql.getInputStream().readAllBytes());
        if (psql.waitFor() != 0) throw new IllegalStateException(text + ": " + output);
        return output.lines().toList();
    }

    @Override void write(String name, List<String> entries) throws Exception {
        query("CREATE TABLE " + name + " AS VALUES ('" + String.join("'), ('", entries) + "')");
    }

    @Override List<String> read(String name) throws Exception {
        return query("SELECT * FROM " + name);
    }

    @Override void fail() throws Exception {
        awaitBoth();
        int old = is(0, "primary") ? 0 : 1;
        nodes[old].destroyForcibly().waitFor();
        await("another primary", () -> is(1 - old, "primary"));
        startNode(old);
    }

    public static void main(String[] args) throws Exception {
        new Patroni().run(args);
    }
}
