import java.util.ArrayList;
import java.util.List;
import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.fs.Path;
import org.apache.hadoop.hbase.HBaseConfiguration;
import org.apache.hadoop.hbase.TableName;
import org.apache.hadoop.hbase.client.Admin;
import org.apache.hadoop.hbase.client.ColumnFamilyDescriptorBuilder;
import org.apache.hadoop.hbase.client.Connection;
import org.apache.hadoop.hbase.client.ConnectionFactory;
import org.apache.hadoop.hbase.client.Put;
import org.apache.hadoop.hbase.client.Result;
import org.apache.hadoop.hbase.client.ResultScanner;
import org.apache.hadoop.hbase.client.Scan;
import org.apache.hadoop.hbase.client.Table;
import org.apache.hadoop.hbase.client.TableDescriptorBuilder;

/** Two masters and a region server. Each round is a table. */
public class HBase extends Trial {
    static final byte[] FAMILY = "f".getBytes();

    final int[] ports = new int[2];
    final Process[] masters = new Process[2];
    Connection connection;
    Admin admin;

    void startMaster(int id) throws Exception {
        masters[id] = java("master" + id, "org.apache.hadoop.hbase.master.HMaster",
            "-Dhbase.master.port=" + ports[id], "start");
    }

    @Override void start() throws Exception {
        String settings = site("hbase-site.xml",
            "hbase.rootdir", "file://" + dir.resolve("data"),
            "hbase.tmp.dir", dir.resolve("tmp").toString(),
            "hbase.cluster.distributed", "true",
            "hbase.unsafe.stream.capability.enforce", "false",
            "hbase.zookeeper.quorum", servers,
            "zookeeper.session.timeout", "6000",
            // A table whose creation the master's death interrupts may take minutes.
            "hbase.client.sync.wait.timeout.msec", "10000",
            "hbase.client.operation.timeout", "10000",
            "hbase.master.hostname", "localhost",
            "hbase.master.ipc.address", "127.0.0.1",
            "hbase.master.info.port", "-1",
            "hbase.unsafe.regionserver.hostname", "localhost",
            "hbase.regionserver.ipc.address", "127.0.0.1",
            "hbase.regionserver.port", "0",
            "hbase.regionserver.info.port", "-1");
        for (int id = 0; id < masters.length; id++) {
            ports[id] = freePort();
            startMaster(id);
        }
        java("region-server", "org.apache.hadoop.hbase.regionserver.HRegionServer", "start");
        Configuration configuration = HBaseConfiguration.create();
        configuration.addResource(new Path(settings));
        connection = ConnectionFactory.createConnection(configuration);
        admin = connection.getAdmin();
    }

    @Override void write(String name, List<String> entries) throws Exception {
        TableName table = TableName.valueOf(name);
        admin.createTable(TableDescriptorBuilder.newBuilder(table)
            .setColumnFamily(ColumnFamilyDescriptorBuilder.of(FAMILY)).build());
        try (Table rows = connection.getTable(table)) {
            for (String entry : entries) {
                rows.put(new Put(entry.getBytes()).addColumn(FAMILY, FAMILY, FAMILY));
            }
        }
    }

    @Override List<String> read(String name) throws Exception {
        List<String> entries = new ArrayList<>();
        try (Table rows = connection.getTable(TableName.valueOf(name));
                ResultScanner scanner = rows.getScanner(new Scan())) {
            for (Result row : scanner) entries.add(new String(row.getRow()));
        }
        return entries;
    }

    int master() throws Exception {
        return admin.getClusterMetrics().getMasterName().getPort() == ports[0] ? 0 : 1;
    }

    @Override void fail() throws Exception {
        int old = master();
        masters[old].destroyForcibly().waitFor();
        await("another master", () -> master() == 1 - old);
        startMaster(old);
    }

    public static void main(String[] args) throws Exception {
        new HBase().run(args);
    }
}
