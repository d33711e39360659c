import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.AlterConfigOp;
import org.apache.kafka.clients.admin.ConfigEntry;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;
import org.apache.zookeeper.ZooKeeper;

/** Two brokers. Each round is a topic on both. */
public class Kafka extends Trial {
    final int[] ports = new int[2];
    final Process[] brokers = new Process[2];
    Admin admin;
    KafkaProducer<String, String> producer;
    KafkaConsumer<String, String> consumer;

    void startBroker(int id) throws Exception {
        String settings = file("broker" + id + ".properties",
            "broker.id=" + id,
            "listeners=PLAINTEXT://127.0.0.1:" + ports[id],
            "log.dirs=" + dir.resolve("messages" + id),
            "zookeeper.connect=" + servers + "/kafka",
            "zookeeper.set.acl=true",
            "zookeeper.session.timeout.ms=" + Integer.getInteger("trial.sessionTimeoutMs", 6000),
            // On a busy machine, a new JVM needs several attempts for its first TLS handshake.
            "zookeeper.connection.timeout.ms=" + PATIENCE.toMillis(),
            "log.index.size.max.bytes=4096");
        brokers[id] = java("broker" + id, "kafka.Kafka", settings);
    }

    @Override void start() throws Exception {
        for (int id = 0; id < ports.length; id++) {
            ports[id] = freePort();
            startBroker(id);
        }
        Map<String, Object> settings = Map.of(
            "bootstrap.servers", "127.0.0.1:" + ports[0] + ",127.0.0.1:" + ports[1],
            // Without it, clients that have seen only one broker never find the other.
            "metadata.recovery.strategy", "rebootstrap",
            "default.api.timeout.ms", 10000,
            "request.timeout.ms", 5000,
            "delivery.timeout.ms", 10000,
            "max.block.ms", 10000);
        admin = Admin.create(settings);
        producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
        consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
    }

    @Override void write(String name, List<String> entries) throws Exception {
        admin.createTopics(List.of(new NewTopic(name, 1, (short) 2))).all().get();
        for (String entry : entries) producer.send(new ProducerRecord<>(name, entry)).get();
    }

    @Override List<String> read(String name) {
        TopicPartition partition = new TopicPartition(name, 0);
        consumer.assign(List.of(partition));
        consumer.seekToBeginning(List.of(partition));
        long end = consumer.endOffsets(List.of(partition)).get(partition);
        List<String> entries = new ArrayList<>();
        while (consumer.position(partition) < end) {
            consumer.poll(Duration.ofSeconds(1)).forEach(record -> entries.add(record.value()));
        }
        return entries;
    }

    @Override void extend(int number) throws Exception {
        if (number == 1) admin.createTopics(List.of(new NewTopic(KEPT, 1, (short) 2))).all().get();
        // Brokers ignore a change of the settings if they have already seen its sequence number.
        ConfigResource broker = new ConfigResource(ConfigResource.Type.BROKER, "");
        ConfigEntry setting = new ConfigEntry("log.retention.ms", "9999999" + number);
        await("a new setting", () -> {
            admin.incrementalAlterConfigs(Map.of(broker, List.of(new AlterConfigOp(setting, AlterConfigOp.OpType.SET)))).all().get();
            return true;
        });
        for (String id : List.of("0", "1")) {
            ConfigResource one = new ConfigResource(ConfigResource.Type.BROKER, id);
            await("the setting on broker " + id,
                () -> setting.value().equals(admin.describeConfigs(List.of(one)).all().get().get(one).get(setting.name()).value()));
        }
        for (String entry : entries(number)) await("a message", () -> producer.send(new ProducerRecord<>(KEPT, entry)).get() != null);
        await("two replicas in sync",
            () -> admin.describeTopics(List.of(KEPT)).allTopicNames().get().get(KEPT).partitions().get(0).isr().size() == 2);
    }

    @Override List<Long> sessions() throws Exception {
        List<Long> owners = new ArrayList<>();
        try (ZooKeeper client = new ZooKeeper(servers, 30_000, event -> { })) {
            for (String id : List.of("0", "1")) {
                await("broker " + id, () -> owners.add(client.exists("/kafka/brokers/ids/" + id, false).getEphemeralOwner()));
            }
        }
        return owners;
    }

    @Override void restart() throws Exception {
        for (int id = 0; id < brokers.length; id++) {
            brokers[id].destroy();
            brokers[id].waitFor();
            startBroker(id);
            sessions();
        }
    }

    int controller() throws Exception {
        return admin.describeCluster().controller().get().id();
    }

    @Override void fail() throws Exception {
        int old = controller();
        brokers[old].destroyForcibly().waitFor();
        await("another controller", () -> controller() == 1 - old);
        startBroker(old);
    }

    public static void main(String[] args) throws Exception {
        new Kafka().run(args);
    }
}
