import java.net.Socket;
import java.util.ArrayList;
import java.util.List;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;
import java.util.stream.Collectors;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.framework.api.transaction.CuratorTransactionResult;
import org.apache.curator.framework.recipes.cache.CuratorCache;
import org.apache.curator.framework.recipes.cache.CuratorCacheListener;
import org.apache.curator.framework.recipes.nodes.PersistentTtlNode;
import org.apache.curator.retry.ExponentialBackoffRetry;
import org.apache.zookeeper.AddWatchMode;
import org.apache.zookeeper.CreateMode;
import org.apache.zookeeper.KeeperException;
import org.apache.zookeeper.WatchedEvent;
import org.apache.zookeeper.Watcher;

/** Curator against a server: CONNECT PROXY CONTROL ALL. Prints one line per case. */
public class Main {
    /** Seconds; machines that run this may be busy with something else. */
    static final long PATIENCE = 60;

    static void check(String name, boolean holds) {
        System.out.println((holds ? "ok " : "FAIL ") + name);
    }

    static CuratorFramework open(String hosts) throws Exception {
        CuratorFramework client = CuratorFrameworkFactory.newClient(hosts, 10000, 10000, new ExponentialBackoffRetry(100, 5));
        client.start();
        check("connect", client.blockUntilConnected((int) PATIENCE, TimeUnit.SECONDS));
        return client;
    }

    static void nodes(CuratorFramework client) throws Exception {
        check("create with parents", client.create().creatingParentsIfNeeded().forPath("/cu/a/b", "x".getBytes()).equals("/cu/a/b"));
        check("parents are containers", client.checkExists().forPath("/cu/a") != null);
        String path = client.create().withProtection().withMode(CreateMode.EPHEMERAL_SEQUENTIAL).forPath("/cu/p-");
        check("protected", path.startsWith("/cu/_c_"));
        client.create().withTtl(3600000).withMode(CreateMode.PERSISTENT_WITH_TTL).forPath("/cu/t");
        check("ttl", client.checkExists().forPath("/cu/t") != null);
        client.create().orSetData().forPath("/cu/a/b", "y".getBytes());
        check("or set", new String(client.getData().forPath("/cu/a/b")).equals("y"));
        CountDownLatch seen = new CountDownLatch(2);
        client.watchers().add().withMode(AddWatchMode.PERSISTENT_RECURSIVE).usingWatcher((org.apache.curator.framework.api.CuratorWatcher) event -> seen.countDown()).forPath("/cu/a");
        client.create().forPath("/cu/a/c");
        client.delete().forPath("/cu/a/c");
        check("persistent recursive watch", seen.await(PATIENCE, TimeUnit.SECONDS));
        client.delete().guaranteed().deletingChildrenIfNeeded().forPath("/cu/a");
        check("delete with children", client.checkExists().forPath("/cu/a") == null);
    }

    static void transactions(CuratorFramework client) throws Exception {
        List<CuratorTransactionResult> results = client.transaction().forOperations(
            client.transactionOp().create().forPath("/tx", "1".getBytes()),
            client.transactionOp().setData().withVersion(0).forPath("/tx", "2".getBytes()),
            client.transactionOp().check().withVersion(1).forPath("/tx"),
            client.transactionOp().delete().forPath("/tx"));
        check("transaction", results.size() == 4 && results.get(1).getResultStat().getVersion() == 1);
        try {
            client.transaction().forOperations(
                client.transactionOp().create().forPath("/tx"), client.transactionOp().delete().forPath("/absent"));
            check("transaction that fails", false);
        } catch (KeeperException.NoNodeException e) {
            check("transaction that fails", client.checkExists().forPath("/tx") == null);
        }
    }

    static void caches(CuratorFramework one, CuratorFramework two) throws Exception {
        one.create().creatingParentsIfNeeded().forPath("/cache/a", "1".getBytes());
        List<String> seen = new ArrayList<>();
        CountDownLatch ready = new CountDownLatch(1);
        CountDownLatch changed = new CountDownLatch(1);
        CuratorCache cache = CuratorCache.build(two, "/cache");
        cache.listenable().addListener(CuratorCacheListener.builder()
            .forInitialized(ready::countDown)
            .forChanges((old, now) -> { if (new String(now.getData()).equals("2")) changed.countDown(); }).build());
        cache.start();
        check("cache ready", ready.await(PATIENCE, TimeUnit.SECONDS));
        one.setData().forPath("/cache/a", "2".getBytes());
        check("cache follows", changed.await(PATIENCE, TimeUnit.SECONDS) && new String(cache.get("/cache/a").get().getData()).equals("2"));
        cache.close();
        PersistentTtlNode node = new PersistentTtlNode(one, "/ttl", 10000, new byte[0]);
        node.start();
        check("persistent ttl node", node.waitForInitialCreate(PATIENCE, TimeUnit.SECONDS));
        node.close();
    }

    static void order(String control, char letter) throws Exception {
        String[] parts = control.split(":");
        try (Socket socket = new Socket(parts[0], Integer.parseInt(parts[1]))) {
            socket.getOutputStream().write(letter);
            socket.getInputStream().readAllBytes();
        }
    }

    /** Waits until a cache has exactly these nodes, as PATH=DATA. */
    static boolean reaches(CuratorCache cache, Semaphore changes, String... nodes) throws Exception {
        while (!cache.stream().map(node -> node.getPath() + "=" + new String(node.getData())).collect(Collectors.toSet()).equals(Set.of(nodes))) {
            if (!changes.tryAcquire(PATIENCE, TimeUnit.SECONDS)) return false;
        }
        return true;
    }

    /** A cache ends up right when the server replays events after a reconnection. */
    static void replay(String connect, String proxy, String control) throws Exception {
        // With the tracker, the client would learn the servers' addresses and bypass the proxy.
        try (CuratorFramework writer = open(connect); CuratorFramework reader = CuratorFrameworkFactory.builder()
                .connectString(proxy).ensembleTracker(false).retryPolicy(new ExponentialBackoffRetry(100, 5)).build()) {
            reader.start();
            for (String path : List.of("/r", "/r/a", "/r/b")) writer.create().forPath(path, "1".getBytes());
            Semaphore changes = new Semaphore(0);
            CuratorCache cache = CuratorCache.build(reader, "/r");
            cache.listenable().addListener((type, old, now) -> changes.release());
            cache.start();
            check("cache filled", reaches(cache, changes, "/r=1", "/r/a=1", "/r/b=1"));
            // The cache reads nothing after a deletion, so the client's zxid stays before it.
            writer.delete().forPath("/r/a");
            check("cache sees a deletion", reaches(cache, changes, "/r=1", "/r/b=1"));
            order(control, 'b');
            writer.create().forPath("/r/a", "2".getBytes());
            writer.delete().forPath("/r/b");
            order(control, 'o');
            check("cache catches up", reaches(cache, changes, "/r=1", "/r/a=2"));
            // This event follows all replayed ones.
            writer.create().forPath("/r/c", "3".getBytes());
            check("cache is right after the replay", reaches(cache, changes, "/r=1", "/r/a=2", "/r/c=3"));
            cache.close();
        }
    }

    /** A watch above the user's limit is an ordinary error, and the connection goes on. */
    static void limit(String connect, String user) throws Exception {
        // The tracker would use up the only watch.
        try (CuratorFramework client = CuratorFrameworkFactory.builder().authorization("digest", user.getBytes())
                .connectString(connect).ensembleTracker(false).retryPolicy(new ExponentialBackoffRetry(100, 5)).build()) {
            client.start();
            CompletableFuture<WatchedEvent> first = new CompletableFuture<>();
            client.checkExists().usingWatcher((Watcher) first::complete).forPath("/limit");
            try {
                client.checkExists().watched().forPath("/");
                check("watch above the limit", false);
            } catch (KeeperException e) {
                check("watch above the limit (" + e.code() + ")", e.code() == KeeperException.Code.SYSTEMERROR);
            }
            client.create().withMode(CreateMode.EPHEMERAL).forPath("/limit");
            // A disconnection would have reached the watcher first.
            check("still connected", first.get(PATIENCE, TimeUnit.SECONDS).getType() == Watcher.Event.EventType.NodeCreated);
        }
    }

    /** What is written at one server is read at each, behind a sync. */
    static void several(String all) throws Exception {
        List<CuratorFramework> each = new ArrayList<>();
        for (String host : all.split(",")) each.add(open(host));
        try (CuratorFramework any = open(all)) {
            any.create().forPath("/several");
            for (CuratorFramework writer : each) {
                String value = "by " + each.indexOf(writer);
                writer.setData().forPath("/several", value.getBytes());
                boolean seen = true;
                for (CuratorFramework reader : each) {
                    reader.sync().forPath("/several");
                    seen &= new String(reader.getData().forPath("/several")).equals(value);
                }
                check("written at one server, read at each", seen);
            }
        }
        for (CuratorFramework client : each) client.close();
    }

    public static void main(String[] args) throws Exception {
        try (CuratorFramework one = open(args[0]); CuratorFramework two = open(args[1])) {
            nodes(one);
            transactions(one);
            caches(one, two);
            several(args[3]);
            if (System.getenv("REPLAYS") != null) replay(args[0], args[1], args[2]);
            if (System.getenv("LIMITED_USER") != null) limit(args[0], System.getenv("LIMITED_USER"));
        } catch (Exception e) {
            e.printStackTrace();
            check("to the end", false);
        }
        System.exit(0);
    }
}
