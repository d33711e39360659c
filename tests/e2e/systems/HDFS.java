import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.net.Socket;
import java.nio.file.Files;
import java.util.List;
import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.fs.FSDataOutputStream;
import org.apache.hadoop.fs.FileSystem;
import org.apache.hadoop.fs.Path;
import org.apache.hadoop.hdfs.HAUtil;

/** Two name nodes with failover controllers, and a data node. Each round is a file. */
public class HDFS extends Trial {
    static final String NAME_NODE = "org.apache.hadoop.hdfs.server.namenode.NameNode";
    static final String CONTROLLER = "org.apache.hadoop.hdfs.tools.DFSZKFailoverController";

    final int[] ports = {freePort(), freePort()};
    final int[] controllerPorts = {freePort(), freePort()};
    final Process[] nameNodes = new Process[2];
    final Process[] controllers = new Process[2];
    FileSystem files;

    HDFS() throws Exception { }

    void startNameNode(int id) throws Exception {
        String option = "-Ddfs.ha.namenode.id=" + id;
        nameNodes[id] = java("name-node" + id, NAME_NODE, option);
        controllers[id] = java("controller" + id, CONTROLLER, option);
        // A controller exits if it loses its connection to ZooKeeper before it listens.
        await("the controller", () -> {
            new Socket("127.0.0.1", controllerPorts[id]).close();
            return true;
        });
    }

    @Override void start() throws Exception {
        String settings = site("hdfs-site.xml",
            "dfs.nameservices", "trial",
            "dfs.ha.namenodes.trial", "0,1",
            "dfs.namenode.rpc-address.trial.0", "127.0.0.1:" + ports[0],
            "dfs.namenode.rpc-address.trial.1", "127.0.0.1:" + ports[1],
            "dfs.namenode.http-address.trial.0", "127.0.0.1:" + freePort(),
            "dfs.namenode.http-address.trial.1", "127.0.0.1:" + freePort(),
            "dfs.ha.zkfc.port.trial.0", "" + controllerPorts[0],
            "dfs.ha.zkfc.port.trial.1", "" + controllerPorts[1],
            "dfs.namenode.name.dir.trial.0", "file://" + dir.resolve("names0"),
            "dfs.namenode.name.dir.trial.1", "file://" + dir.resolve("names1"),
            "dfs.namenode.shared.edits.dir", "file://" + dir.resolve("edits"),
            "dfs.ha.automatic-failover.enabled", "true",
            "dfs.ha.fencing.methods", "shell(true)",
            "ha.zookeeper.quorum", servers,
            "ha.zookeeper.acl", "sasl:system:cdrwa",
            "ha.zookeeper.session-timeout.ms", "6000",
            "dfs.datanode.data.dir", "file://" + dir.resolve("blocks"),
            "dfs.datanode.address", "127.0.0.1:0",
            "dfs.datanode.http.address", "127.0.0.1:0",
            "dfs.datanode.ipc.address", "127.0.0.1:0",
            "dfs.replication", "1",
            "dfs.client.failover.sleep.max.millis", "500",
            "dfs.client.failover.proxy.provider.trial",
            "org.apache.hadoop.hdfs.server.namenode.ha.ConfiguredFailoverProxyProvider");
        site("core-site.xml", "fs.defaultFS", "hdfs://trial");
        // The servers insist on the directories of their web pages.
        Files.createDirectories(dir.resolve("webapps/hdfs"));
        Files.createDirectories(dir.resolve("webapps/datanode"));
        java("format", NAME_NODE, "-Ddfs.ha.namenode.id=0", "-format", "-nonInteractive").waitFor();
        process("format", List.of("cp", "-r", "names0", "names1")).waitFor();
        java("format", CONTROLLER, "-Ddfs.ha.namenode.id=0", "-formatZK", "-nonInteractive").waitFor();
        startNameNode(0);
        startNameNode(1);
        java("data-node", "org.apache.hadoop.hdfs.server.datanode.DataNode");

        Configuration configuration = new Configuration();
        configuration.addResource(new Path(settings));
        files = new Path("hdfs://trial/").getFileSystem(configuration);
    }

    @Override void write(String name, List<String> entries) throws Exception {
        try (FSDataOutputStream file = files.create(new Path("/" + name))) {
            for (String entry : entries) file.writeBytes(entry + "\n");
        }
    }

    @Override List<String> read(String name) throws Exception {
        try (BufferedReader file =
                new BufferedReader(new InputStreamReader(files.open(new Path("/" + name))))) {
            return file.lines().toList();
        }
    }

    int active() throws Exception {
        return HAUtil.getAddressOfActive(files).getPort() == ports[0] ? 0 : 1;
    }

    @Override void fail() throws Exception {
        int old = active();
        controllers[old].destroyForcibly().waitFor();
        nameNodes[old].destroyForcibly().waitFor();
        await("another name node", () -> active() == 1 - old);
        startNameNode(old);
    }

    public static void main(String[] args) throws Exception {
        new HDFS().run(args);
    }
}
