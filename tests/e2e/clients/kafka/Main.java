import java.io.FileReader;
import java.time.Duration;
import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.Collections;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.TreeSet;
import kafka.admin.ZkSecurityMigrator;
import kafka.server.KafkaConfig;
import kafka.server.KafkaServer;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;
import org.apache.kafka.common.utils.Time;
import org.apache.zookeeper.KeeperException;
import org.apache.zookeeper.ZooDefs.Perms;
import org.apache.zookeeper.ZooKeeper;
import org.apache.zookeeper.client.ZKClientConfig;
import org.apache.zookeeper.data.ACL;
import org.apache.zookeeper.data.Id;
import scala.Option;

/**
 * Runs a Kafka broker with the given server.properties, restarts it, and changes the access control
 * lists of its nodes with Kafka's tool. Meanwhile, a client without a login tries to write to all
 * nodes. Arguments: server.properties, the servers without TLS, and more arguments for the tool.
 */
public class Main {
    static final String TOPIC = "greetings";
    static final Duration PATIENCE = Duration.ofSeconds(60);

    static void say(String text) {
        System.out.println("outcome: " + text);
    }

    static KafkaServer start(Properties settings) {
        KafkaServer broker =
            new KafkaServer(KafkaConfig.fromProps(settings), Time.SYSTEM, Option.empty(), false);
        broker.startup();
        return broker;
    }

    static void stop(KafkaServer broker) {
        broker.shutdown();
        broker.awaitShutdown();
    }

    static void send(Map<String, Object> client, String... texts) throws Exception {
        try (KafkaProducer<String, String> producer =
                new KafkaProducer<>(client, new StringSerializer(), new StringSerializer())) {
            for (String text : texts) producer.send(new ProducerRecord<>(TOPIC, text)).get();
        }
    }

    /** Reads the topic from the beginning as a member of a group. */
    static List<String> receive(Map<String, Object> client, int count) {
        Map<String, Object> settings = new HashMap<>(client);
        settings.put("group.id", "readers");
        settings.put("auto.offset.reset", "earliest");
        List<String> texts = new ArrayList<>();
        try (KafkaConsumer<String, String> consumer =
                new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(Collections.singletonList(TOPIC));
            long end = System.nanoTime() + PATIENCE.toNanos();
            while (texts.size() < count && System.nanoTime() < end) {
                for (ConsumerRecord<String, String> record : consumer.poll(Duration.ofSeconds(1))) {
                    texts.add(record.value());
                }
            }
        }
        return texts;
    }

    /** A client without a login tries to write to all nodes, and reads who owns the others. */
    static void intrude(String servers) throws Exception {
        ZKClientConfig config = new ZKClientConfig();
        config.setProperty(ZKClientConfig.ENABLE_CLIENT_SASL_KEY, "false");
        TreeSet<String> owners = new TreeSet<>();
        TreeSet<String> open = new TreeSet<>();
        int count = 0;
        try (ZooKeeper zk = new ZooKeeper(servers, 10000, event -> { }, config)) {
            ArrayDeque<String> paths = new ArrayDeque<>(List.of("/kafka"));
            while (!paths.isEmpty()) {
                String path = paths.pop();
                count++;
                List<ACL> acls = List.of();
                try {
                    for (String child : zk.getChildren(path, false)) paths.push(path + "/" + child);
                    acls = zk.getACL(path, null);
                } catch (KeeperException.NoAuthException e) {
                    // Strangers can't even read nodes with secrets.
                }
                try {
                    zk.setData(path, new byte[0], -1);
                    open.add(path);
                } catch (KeeperException.NoAuthException e) {
                    for (ACL acl : acls) {
                        Id id = acl.getId();
                        if (acl.getPerms() == Perms.ALL) {
                            owners.add(id.getScheme() + ":" + id.getId());
                        }
                    }
                }
            }
        }
        String which = open.size() == count ? "all nodes" : open.toString();
        say("owned by " + owners + "; strangers may write to " + which);
    }

    static void migrate(String goal, Properties settings, String[] args) {
        List<String> all = new ArrayList<>(List.of(
            "--zookeeper.acl=" + goal,
            "--zookeeper.connect=" + settings.getProperty("zookeeper.connect")));
        all.addAll(List.of(args).subList(2, args.length));
        ZkSecurityMigrator.run(all.toArray(new String[0]));
    }

    public static void main(String[] args) throws Exception {
        Properties settings = new Properties();
        settings.load(new FileReader(args[0]));
        String listener = settings.getProperty("listeners").replace("PLAINTEXT://", "");
        Map<String, Object> client = Map.of("bootstrap.servers", listener);

        KafkaServer broker = start(settings);
        try (Admin admin = Admin.create(client)) {
            NewTopic topic = new NewTopic(TOPIC, 1, (short) 1);
            admin.createTopics(Collections.singletonList(topic)).all().get();
        }
        send(client, "one", "two");
        say("read " + receive(client, 2));
        stop(broker);

        broker = start(settings);
        send(client, "three");
        say("read after a restart " + receive(client, 1));
        stop(broker);

        intrude(args[1]);
        migrate("unsecure", settings, args);
        intrude(args[1]);
        migrate("secure", settings, args);
        intrude(args[1]);
        System.exit(0);
    }
}
