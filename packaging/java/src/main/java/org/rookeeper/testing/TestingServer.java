package org.rookeeper.testing;

import java.io.IOException;
import java.util.Map;

/** A server on loopback, with a temporary directory. It runs when the constructor returns. */
public final class TestingServer extends TestingServers {
    /** Starts a server on a free port. */
    public TestingServer() throws IOException {
        this(Map.of());
    }

    /** Starts a server on this port, or on a free one if it isn't positive. */
    public TestingServer(int port) throws IOException {
        this(port, Map.of());
    }

    /** Starts a server on a free port, with these keys of zoo.cfg. */
    public TestingServer(Map<String, ?> settings) throws IOException {
        this(0, settings);
    }

    /** Starts a server on this port, or on a free one if it isn't positive, with these keys of zoo.cfg. */
    public TestingServer(int port, Map<String, ?> settings) throws IOException {
        super(settings, port > 0 ? new String[] {"server", "--client-port", "" + port} : new String[] {"server"});
    }

    /** Returns the port for clients. */
    public int getPort() {
        return instances.get(0).getPort();
    }

    /** Freezes the server, as in a long pause. Its connections stay open. */
    public void freeze() throws IOException {
        process.call("freeze");
    }

    /** Resumes the server after a freeze. */
    public void resume() throws IOException {
        process.call("resume");
    }

    /** Kills the server, as in a crash. */
    public void kill() throws IOException {
        process.call("kill");
    }

    /** Stops the server if it's running, and starts it with the same port and data. */
    public void restart() throws IOException {
        process.call("restart");
    }
}
