import java.util.List;
import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.hbase.Abortable;
import org.apache.hadoop.hbase.HBaseConfiguration;
import org.apache.hadoop.hbase.zookeeper.ZKUtil;
import org.apache.hadoop.hbase.zookeeper.ZKUtil.ZKUtilOp;
import org.apache.hadoop.hbase.zookeeper.ZKWatcher;
import org.apache.zookeeper.data.ACL;

/** Creates nodes as HBase's master does, and prints who may use them. Arguments: host and port. */
public class Main {
    public static void main(String[] args) throws Exception {
        Configuration settings = HBaseConfiguration.create();
        settings.set("hbase.zookeeper.quorum", args[0]);
        settings.set("hbase.zookeeper.property.clientPort", args[1]);
        // This protects the nodes; the JAAS file decides how to log in.
        settings.set("hbase.security.authentication", "kerberos");
        settings.set("hbase.superuser", "admin");
        Abortable abortable = new Abortable() {
            @Override public void abort(String why, Throwable e) {
                System.out.println("outcome: aborted, " + why);
            }

            @Override public boolean isAborted() {
                return false;
            }
        };
        try (ZKWatcher master = new ZKWatcher(settings, "master", abortable, true)) {
            master.checkAndSetZNodeAcls();
            ZKUtil.createEphemeralNodeAndWatch(master, "/hbase/master", new byte[0]);
            ZKUtil.multiOrSequential(master, List.of(
                ZKUtilOp.createAndFailSilent("/hbase/splits", new byte[0]),
                ZKUtilOp.setData("/hbase/master", "host1".getBytes())), false);
            for (String path : new String[] {"/hbase/master", "/hbase/splits"}) {
                StringBuilder line = new StringBuilder("outcome: " + path);
                for (ACL acl : master.getRecoverableZooKeeper().getZooKeeper().getACL(path, null)) {
                    line.append(" " + acl.getId().getId() + "=" + acl.getPerms());
                }
                System.out.println(line);
            }
        }
        System.exit(0);
    }
}
