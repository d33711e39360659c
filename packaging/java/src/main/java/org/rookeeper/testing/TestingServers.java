package org.rookeeper.testing;

import java.io.Closeable;
import java.io.File;
import java.io.IOException;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Map;

/**
 * What {@link TestingServer} and {@link TestingCluster} have in common, above all the faults.
 *
 * <p>Each method returns when it has taken effect, or throws an {@link IOException} that says why it
 * hasn't. With Curator, the id of a session is {@code
 * client.getZookeeperClient().getZooKeeper().getSessionId()}.
 */
public abstract class TestingServers implements Closeable {
    final RooProcess process;
    final List<InstanceSpec> instances;

    TestingServers(Map<String, ?> settings, String... command) throws IOException {
        List<String> arguments = new ArrayList<>(List.of(command));
        arguments.add("--temporary");
        settings.forEach((key, value) -> Collections.addAll(arguments, "-D", "zookeeper." + key + "=" + value));
        process = new RooProcess(Program.find(), arguments, RooProcess.TIMEOUT);
        List<?> servers = (List<?>) process.ready.get("servers");
        instances = servers.stream().map(server -> new InstanceSpec((Map<?, ?>) server)).toList();
    }

    /** Returns the addresses for a client, separated by commas. */
    public String getConnectString() {
        return (String) process.ready.get("connect");
    }

    /** Returns the directory with the data, which exists until {@link #close}. */
    public File getTempDirectory() {
        return new File((String) process.ready.get("dir"));
    }

    /** Returns the warnings and errors that the servers have logged. */
    public String getLog() throws IOException {
        return process.log();
    }

    /** Expires a session and deletes its ephemeral nodes. */
    public void expireSession(long sessionId) throws IOException {
        process.call("expire_session", "session", sessionId);
    }

    /** Expires all sessions. */
    public void expireSessions() throws IOException {
        process.call("expire_session");
    }

    /** Closes the connection of a session. The session lives on. */
    public void dropConnection(long sessionId) throws IOException {
        process.call("drop_connection", "session", sessionId);
    }

    /** Closes the connections of all sessions. */
    public void dropConnections() throws IOException {
        process.call("drop_connection");
    }

    /** Carries out the next write of any session, but closes its connection instead of replying. */
    public void loseReply() throws IOException {
        process.call("lose_reply");
    }

    /** Like {@link #loseReply()}, for the next write of this session. */
    public void loseReply(long sessionId) throws IOException {
        process.call("lose_reply", "session", sessionId);
    }

    /** Like {@link #loseReply()}, for the next successful write whose path begins with this text. */
    public void loseReply(String pathPrefix) throws IOException {
        process.call("lose_reply", "path", pathPrefix);
    }

    /** Like {@link #loseReply(String)}, but only for this session. */
    public void loseReply(long sessionId, String pathPrefix) throws IOException {
        process.call("lose_reply", "session", sessionId, "path", pathPrefix);
    }

    /** Returns how many replies have been lost so far. */
    public int getLostReplies() throws IOException {
        return ((Number) process.call("status").get("lost_replies")).intValue();
    }

    /** Starts the servers that aren't running, with the same ports and data. */
    public void start() throws IOException {
        for (InstanceSpec instance : instances) {
            process.call("start", "server", instance.getServerId());
        }
    }

    /** Shuts the servers down cleanly, and keeps their data. */
    public void stop() throws IOException {
        for (InstanceSpec instance : instances) {
            process.call("stop", "server", instance.getServerId());
        }
    }

    /** Stops the servers and removes their data. It's safe to call this again. */
    @Override
    public void close() throws IOException {
        process.close();
    }
}
