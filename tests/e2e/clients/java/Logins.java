import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import javax.security.auth.login.AppConfigurationEntry;
import javax.security.auth.login.AppConfigurationEntry.LoginModuleControlFlag;
import javax.security.auth.login.Configuration;
import org.apache.zookeeper.CreateMode;
import org.apache.zookeeper.KeeperException;
import org.apache.zookeeper.Watcher.Event.KeeperState;
import org.apache.zookeeper.ZooDefs.Perms;
import org.apache.zookeeper.ZooKeeper;
import org.apache.zookeeper.data.ACL;
import org.apache.zookeeper.data.Id;
import org.apache.zookeeper.server.auth.DigestLoginModule;

/**
 * Logs in and reads a node, which it creates for its user if it's missing. Arguments: the servers,
 * then a user, a password and a path for each visit.
 */
public class Logins {
    static final long PATIENCE = 60;

    static String visit(String servers, String user, String path) throws Exception {
        CompletableFuture<Boolean> login = new CompletableFuture<>();
        ZooKeeper zk = new ZooKeeper(servers, 10000, event -> {
            if (event.getState() == KeeperState.SaslAuthenticated) login.complete(true);
            if (event.getState() == KeeperState.AuthFailed) login.complete(false);
        });
        try {
            if (!login.get(PATIENCE, TimeUnit.SECONDS)) return "cannot log in";
            List<ACL> own = Collections.singletonList(new ACL(Perms.ALL, new Id("sasl", user)));
            try {
                zk.create(path, new byte[0], own, CreateMode.PERSISTENT);
            } catch (KeeperException.NodeExistsException e) {
                // Another client was first.
            }
            zk.getData(path, false, null);
            return "reads";
        } catch (KeeperException.NoAuthException e) {
            return "may not read";
        } finally {
            zk.close();
        }
    }

    /** The section of a JAAS file with these options. */
    static Configuration login(String user, String password) {
        AppConfigurationEntry module = new AppConfigurationEntry(
            DigestLoginModule.class.getName(),
            LoginModuleControlFlag.REQUIRED,
            Map.of("username", user, "password", password));
        return new Configuration() {
            @Override public AppConfigurationEntry[] getAppConfigurationEntry(String section) {
                return section.equals("Client") ? new AppConfigurationEntry[] {module} : null;
            }
        };
    }

    public static void main(String[] args) throws Exception {
        // In FIPS mode, the default, this client refuses to use DIGEST-MD5.
        System.setProperty("zookeeper.fips-mode", "false");
        for (int at = 1; at < args.length; at += 3) {
            Configuration.setConfiguration(login(args[at], args[at + 1]));
            System.out.println("outcome: " + visit(args[0], args[at], args[at + 2]));
        }
        System.exit(0);
    }
}
