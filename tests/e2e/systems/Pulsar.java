import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.TimeUnit;
import org.apache.pulsar.client.api.MessageId;
import org.apache.pulsar.client.api.Producer;
import org.apache.pulsar.client.api.PulsarClient;
import org.apache.pulsar.client.api.Reader;
import org.apache.pulsar.client.api.Schema;

/** Two brokers and a bookie. Each round is a topic. */
public class Pulsar extends Trial {
    final int[] ports = new int[2];
    final int[] webPorts = new int[2];
    final Process[] brokers = new Process[2];
    final HttpClient web = HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1).build();
    PulsarClient client;

    /** Starts a class with the options that Pulsar's scripts pass. */
    Process pulsar(String name, String... arguments) throws Exception {
        List<String> all = new ArrayList<>(List.of("-XX:MaxDirectMemorySize=512m", "-Djava.net.preferIPv4Stack=true"));
        for (String part : List.of("java.io", "java.nio", "sun.net", "jdk.internal.misc")) {
            all.add("--add-opens=java.base/" + part + "=ALL-UNNAMED");
        }
        all.addAll(List.of(arguments));
        return java(name, all.toArray(String[]::new));
    }

    void startBroker(int id) throws Exception {
        brokers[id] = pulsar("broker" + id, "org.apache.pulsar.PulsarBrokerStarter", "--broker-conf",
            file("broker" + id + ".conf",
                "clusterName=trial",
                "metadataStoreUrl=zk:" + servers,
                "metadataStoreSessionTimeoutMillis=6000",
                "bindAddress=127.0.0.1",
                "advertisedAddress=127.0.0.1",
                "brokerServicePort=" + ports[id],
                "webServicePort=" + webPorts[id],
                "managedLedgerDefaultEnsembleSize=1",
                "managedLedgerDefaultWriteQuorum=1",
                "managedLedgerDefaultAckQuorum=1",
                "loadBalancerOverrideBrokerNicSpeedGbps=1",
                // Otherwise a topic without subscriptions keeps nothing.
                "defaultRetentionTimeInMinutes=-1",
                "defaultRetentionSizeInMB=-1",
                "brokerDeleteInactiveTopicsEnabled=false"));
    }

    @Override void start() throws Exception {
        for (int id = 0; id < brokers.length; id++) {
            ports[id] = freePort();
            webPorts[id] = freePort();
        }
        // One of the libraries contains settings that log much more.
        file("log4j2.xml",
            "<Configuration><Appenders><Console name='OUT'>",
            "<PatternLayout pattern='%d %-5p %c{1} - %m%n'/></Console></Appenders>",
            "<Loggers><Root level='WARN'><AppenderRef ref='OUT'/></Root></Loggers></Configuration>");
        Process setup = pulsar("setup", "org.apache.pulsar.PulsarClusterMetadataSetup",
            "--cluster", "trial", "--metadata-store", "zk:" + servers,
            "--configuration-metadata-store", "zk:" + servers,
            "--web-service-url", "http://127.0.0.1:" + webPorts[0]);
        if (setup.waitFor() != 0) throw new IllegalStateException("the setup failed");
        pulsar("bookie", "org.apache.bookkeeper.server.Main", "--conf", file("bookie.conf",
            "metadataServiceUri=zk+hierarchical://" + servers.replace(',', ';') + "/ledgers",
            "bookiePort=" + freePort(),
            "listeningInterface=lo",
            "advertisedAddress=127.0.0.1",
            "allowLoopback=true",
            "journalDirectories=" + dir.resolve("journal"),
            "ledgerDirectories=" + dir.resolve("ledgers")));
        for (int id = 0; id < brokers.length; id++) startBroker(id);
        client = PulsarClient.builder()
            .serviceUrl("pulsar://127.0.0.1:" + ports[0] + ",127.0.0.1:" + ports[1])
            .operationTimeout(20, TimeUnit.SECONDS).build();
    }

    @Override void write(String name, List<String> entries) throws Exception {
        try (Producer<String> producer = client.newProducer(Schema.STRING).topic(name).create()) {
            for (String entry : entries) producer.send(entry);
        }
    }

    /** A message that the producer has sent again can be in the topic twice. */
    @Override List<String> read(String name) throws Exception {
        List<String> entries = new ArrayList<>();
        try (Reader<String> reader =
                client.newReader(Schema.STRING).topic(name).startMessageId(MessageId.earliest).create()) {
            while (reader.hasMessageAvailable()) {
                entries.add(reader.readNext(20, TimeUnit.SECONDS).getValue());
            }
        }
        return entries.stream().distinct().toList();
    }

    /** Whether a broker says that it leads. */
    boolean leads(int id) throws Exception {
        String address = "127.0.0.1:" + webPorts[id];
        URI page = URI.create("http://" + address + "/admin/v2/brokers/leaderBroker");
        HttpRequest request = HttpRequest.newBuilder(page).timeout(Duration.ofSeconds(20)).build();
        HttpResponse<String> answer = web.send(request, HttpResponse.BodyHandlers.ofString());
        return answer.statusCode() == 200 && answer.body().contains(address);
    }

    @Override void fail() throws Exception {
        await("two brokers with one leader", () -> leads(0) != leads(1));
        int old = leads(0) ? 0 : 1;
        brokers[old].destroyForcibly().waitFor();
        await("another leader", () -> leads(1 - old));
        startBroker(old);
    }

    public static void main(String[] args) throws Exception {
        new Pulsar().run(args);
    }
}
