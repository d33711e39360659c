import java.util.concurrent.TimeUnit;
import org.apache.solr.common.cloud.SolrZkClient;
import org.apache.zookeeper.CreateMode;
import org.apache.zookeeper.KeeperException;

/** Uses a node with Solr's users: one may write, one may read. Arguments: host and port. */
public class Main {
    static final String PATH = "/configs/main/schema.xml";

    static String visit(String server, String user) throws Exception {
        System.setProperty("zkDigestUsername", user);
        System.setProperty("zkDigestPassword", user + "secret");
        SolrZkClient.Builder builder = new SolrZkClient.Builder();
        builder.withUrl(server).withTimeout(10, TimeUnit.SECONDS).withUseDefaultCredsAndACLs(true);
        try (SolrZkClient client = builder.build()) {
            try {
                if (!client.exists(PATH)) {
                    client.makePath(PATH, new byte[0], CreateMode.PERSISTENT);
                }
                client.getData(PATH, null, null);
            } catch (KeeperException.NoAuthException e) {
                return "may not read";
            }
            try {
                client.setData(PATH, new byte[0]);
            } catch (KeeperException.NoAuthException e) {
                return "reads";
            }
            return "writes";
        }
    }

    public static void main(String[] args) throws Exception {
        // In FIPS mode, the default, the client refuses the login of the JAAS file.
        System.setProperty("zookeeper.fips-mode", "false");
        String classes = "org.apache.solr.common.cloud.";
        System.setProperty("zkACLProvider", classes + "DigestZkACLProvider");
        System.setProperty("zkCredentialsProvider", classes + "DigestZkCredentialsProvider");
        System.setProperty("zkCredentialsInjector", classes + "VMParamsZkCredentialsInjector");
        System.setProperty("zkDigestReadonlyUsername", "reader");
        System.setProperty("zkDigestReadonlyPassword", "readersecret");
        for (String user : new String[] {"admin", "reader", "stranger"}) {
            System.out.println("outcome: " + user + " " + visit(args[0] + ":" + args[1], user));
        }
        System.exit(0);
    }
}
