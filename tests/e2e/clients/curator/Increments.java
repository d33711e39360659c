import java.io.PrintStream;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.framework.recipes.leader.LeaderLatch;
import org.apache.curator.framework.recipes.leader.LeaderLatchListener;
import org.apache.curator.framework.state.ConnectionState;
import org.apache.curator.retry.RetryNTimes;
import org.apache.zookeeper.KeeperException;

/**
 * Holds a latch and writes at each server in the arguments. `tests/e2e/src/leader_changes/clients.rs` describes the
 * output.
 */
public class Increments {
    static final PrintStream REPORTS = System.out;

    static void report(int index, String text) {
        REPORTS.println(index + " " + text);
    }

    static void write(int index, String server) throws Exception {
        // Retries would hide errors, and the tracker would find the other servers.
        CuratorFramework client = CuratorFrameworkFactory.builder().connectString(server).sessionTimeoutMs(40_000)
            .retryPolicy(new RetryNTimes(0, 0)).ensembleTracker(false).build();
        client.getConnectionStateListenable().addListener((ignored, state) -> {
            if (!state.isConnected()) report(index, state == ConnectionState.LOST ? "expired" : "disconnected");
        });
        client.start();
        client.blockUntilConnected();
        LeaderLatch latch = new LeaderLatch(client, "/latch-" + index);
        latch.addListener(new LeaderLatchListener() {
            @Override public void isLeader() {
                report(index, "connected");
            }

            @Override public void notLeader() {
                report(index, "lost its latch");
            }
        });
        latch.start();
        while (true) {
            try {
                report(index, "version " + client.setData().forPath("/curator-" + index, new byte[0]).getVersion());
            } catch (KeeperException e) {
                report(index, "error " + e.code());
                Thread.sleep(100);
            }
        }
    }

    public static void main(String[] servers) throws Exception {
        // The library logs to the standard output.
        System.setOut(System.err);
        for (int i = 0; i < servers.length; i++) {
            int index = i;
            new Thread(() -> {
                try {
                    write(index, servers[index]);
                } catch (Exception e) {
                    e.printStackTrace();
                    System.exit(1);
                }
            }).start();
        }
        System.in.readAllBytes();
        System.exit(0);
    }
}
