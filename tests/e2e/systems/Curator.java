import java.util.List;
import java.util.concurrent.TimeUnit;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.framework.recipes.atomic.DistributedAtomicLong;
import org.apache.curator.framework.recipes.locks.InterProcessMutex;
import org.apache.curator.framework.recipes.queue.SimpleDistributedQueue;
import org.apache.curator.framework.recipes.shared.SharedCount;
import org.apache.curator.retry.RetryNTimes;

/** Two clients with ensemble tracking, one of which holds a lock. Each round is written under another lock. */
public class Curator extends Trial {
    volatile CuratorFramework holder;
    volatile CuratorFramework other;
    SharedCount count;

    CuratorFramework open() {
        CuratorFramework client = CuratorFrameworkFactory.newClient(servers, Integer.getInteger("trial.sessionTimeoutMs", 20_000), 10_000, new RetryNTimes(20, 200));
        client.start();
        return client;
    }

    static boolean tryLock(CuratorFramework client) throws Exception {
        return new InterProcessMutex(client, "/leader").acquire(1, TimeUnit.SECONDS);
    }

    @Override void start() throws Exception {
        holder = open();
        other = open();
        await("the lock", () -> tryLock(holder));
        // The next trial needn't wait for the lock then.
        Runtime.getRuntime().addShutdownHook(new Thread(() -> holder.close()));
        count = new SharedCount(other, "/kept/count", 0);
        count.start();
    }

    @Override void write(String name, List<String> entries) throws Exception {
        InterProcessMutex lock = new InterProcessMutex(other, "/locks/" + name);
        lock.acquire();
        try {
            for (String entry : entries) other.create().idempotent().creatingParentsIfNeeded().forPath("/" + name + "/entries/" + entry);
        } finally {
            lock.release();
        }
    }

    @Override List<String> read(String name) throws Exception {
        return other.getChildren().forPath("/" + name + "/entries");
    }

    @Override void extend(int number) throws Exception {
        await("new sessions", () -> holder.setData().forPath("/") != null && other.setData().forPath("/") != null);
        // The queue keeps one item, which a new one must neither overtake nor collide with.
        SimpleDistributedQueue queue = new SimpleDistributedQueue(holder, "/kept/queue");
        queue.offer(new byte[] {(byte) number});
        if (number > 1 && queue.take()[0] != number - 1) throw new IllegalStateException("the queue is out of order");
        long total = new DistributedAtomicLong(holder, "/kept/total", new RetryNTimes(5, 100)).increment().postValue();
        if (total != number) throw new IllegalStateException("the counter is " + total);
        try (SharedCount writer = new SharedCount(holder, "/kept/count", 0)) {
            writer.start();
            writer.setCount(number);
        }
        await("the shared count", () -> count.getCount() == number);
        write(KEPT, entries(number));
    }

    @Override void checkUndisturbed() throws Exception {
        if (tryLock(other)) throw new IllegalStateException("the lock was lost");
        await("a list of three servers", () -> holder.getZookeeperClient().getCurrentConnectionString().split(",").length == 3);
    }

    @Override List<Long> sessions() throws Exception {
        if (holder.checkExists().forPath("/leader") == null || tryLock(other)) throw new IllegalStateException("the lock was lost");
        return List.of(holder.getZookeeperClient().getZooKeeper().getSessionId(), other.getZookeeperClient().getZooKeeper().getSessionId());
    }

    @Override void restart() throws Exception {
        holder.close();
        other.close();
        start();
    }

    @Override void fail() throws Exception {
        holder.close();
        holder = open();
        await("the lock", () -> tryLock(holder));
    }

    public static void main(String[] args) throws Exception {
        new Curator().run(args);
    }
}
