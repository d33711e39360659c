import java.io.PrintStream;
import org.apache.zookeeper.KeeperException;
import org.apache.zookeeper.ZooKeeper;

/** Writes at each server in the arguments. `tests/e2e/src/leader_changes/clients.rs` describes the output. */
public class Increments {
    static final PrintStream REPORTS = System.out;

    static void report(int index, String text) {
        REPORTS.println(index + " " + text);
    }

    static void write(int index, String server) throws Exception {
        ZooKeeper client = new ZooKeeper(server, 40_000, event -> report(index, switch (event.getState()) {
            case SyncConnected -> "connected";
            case Expired -> "expired";
            default -> "disconnected";
        }));
        while (true) {
            try {
                report(index, "version " + client.setData("/java-" + index, new byte[0], -1).getVersion());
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
