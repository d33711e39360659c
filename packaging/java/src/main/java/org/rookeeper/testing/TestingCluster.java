package org.rookeeper.testing;

import java.io.IOException;
import java.util.List;
import java.util.Map;
import java.util.Optional;

/**
 * An ensemble on loopback, with a temporary directory. Unlike Curator's, it runs when the
 * constructor returns, so calling {@link #start} is harmless but not needed.
 */
public final class TestingCluster extends TestingServers {
    /** Starts this many servers on free ports. */
    public TestingCluster(int size) throws IOException {
        this(size, Map.of());
    }

    /** Starts this many servers on free ports, with these keys of zoo.cfg. */
    public TestingCluster(int size, Map<String, ?> settings) throws IOException {
        super(settings, "ensemble", "up", Integer.toString(size));
    }

    /** Returns the servers in the order of their ids, whether they run or not. */
    public List<InstanceSpec> getInstances() {
        return instances;
    }

    /** Returns the leader, if there is one. */
    public Optional<InstanceSpec> getLeader() throws IOException {
        return Optional.ofNullable(process.call("status").get("leader")).map(this::instance);
    }

    /** Kills the leader and returns it. If a quorum is left, this waits for the next leader. */
    public InstanceSpec killLeader() throws IOException {
        return instance(process.call("kill_leader").get("server"));
    }

    /** Kills a server, as in a crash. Returns false if it doesn't belong to this cluster. */
    public boolean killServer(InstanceSpec instance) throws IOException {
        return call("kill", instance);
    }

    /**
     * Stops a server if it's running, and starts it with the same port and data. Returns false if it
     * doesn't belong to this cluster.
     */
    public boolean restartServer(InstanceSpec instance) throws IOException {
        return call("restart", instance);
    }

    /** Freezes a server, as in a long pause. Its connections stay open. */
    public boolean freezeServer(InstanceSpec instance) throws IOException {
        return call("freeze", instance);
    }

    /** Cuts a server off from the others. Its clients can still reach it. */
    public boolean partitionServer(InstanceSpec instance) throws IOException {
        return call("partition", instance);
    }

    /** Resumes a server after a freeze or a partition. */
    public boolean resumeServer(InstanceSpec instance) throws IOException {
        return call("resume", instance);
    }

    private boolean call(String command, InstanceSpec instance) throws IOException {
        if (!instances.contains(instance)) {
            return false;
        }
        process.call(command, "server", instance.getServerId());
        return true;
    }

    private InstanceSpec instance(Object id) {
        return instances.get(((Number) id).intValue() - 1);
    }
}
