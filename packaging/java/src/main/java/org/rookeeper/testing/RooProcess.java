package org.rookeeper.testing;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.BufferedReader;
import java.io.Closeable;
import java.io.IOException;
import java.io.InterruptedIOException;
import java.io.RandomAccessFile;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;

/** A process of {@code roo} with the option {@code --temporary}, which speaks lines of JSON. */
final class RooProcess implements Closeable {
    /** Longer than the timeout of {@code roo} itself, whose errors say more. */
    static final Duration TIMEOUT = Duration.ofSeconds(90);

    /** The line that the process printed when it was ready. */
    final Map<?, ?> ready;

    private final BlockingQueue<Optional<String>> lines = new LinkedBlockingQueue<>();
    private final Duration timeout;
    private final Process process;
    /** Its name is deleted at once, so nothing is left however the JVM ends. */
    private final RandomAccessFile log;
    /** Null until the process has ended. */
    private String finalLog;

    RooProcess(String program, List<String> arguments, Duration timeout) throws IOException {
        this.timeout = timeout;
        List<String> command = new ArrayList<>(arguments);
        command.add(0, program);
        Path logPath = Files.createTempFile("rookeeper", ".log");
        log = new RandomAccessFile(logPath.toFile(), "r");
        try {
            process = new ProcessBuilder(command).redirectError(logPath.toFile()).start();
        } catch (IOException error) {
            log.close();
            throw new IOException(error.getMessage() + ". Use the jar of rookeeper-testing for "
                    + Program.platform() + ", put roo in PATH, or set ROOKEEPER_BIN to its path", error);
        } finally {
            Files.delete(logPath);
        }
        Thread.ofPlatform().name("rookeeper").daemon().start(this::read);
        ready = receive("start " + program);
    }

    private void read() {
        try (BufferedReader output = process.inputReader(UTF_8)) {
            for (String line = output.readLine(); line != null; line = output.readLine()) {
                lines.add(Optional.of(line));
            }
        } catch (IOException closed) {
            // The process has been killed.
        }
        lines.add(Optional.empty());
    }

    synchronized String log() throws IOException {
        if (finalLog != null) {
            return finalLog;
        }
        byte[] content = new byte[Math.toIntExact(log.length())];
        log.seek(0);
        log.readFully(content);
        return new String(content, UTF_8);
    }

    /** Sends a command with pairs of names and values, and waits until it has taken effect. */
    synchronized Map<?, ?> call(String command, Object... members) throws IOException {
        if (finalLog != null) {
            throw new IOException("cannot run " + command + ": the server has been closed");
        }
        send(command, members);
        Map<?, ?> response = receive("run " + command);
        if (!Boolean.TRUE.equals(response.get("ok"))) {
            throw new IOException("cannot run " + command + ": " + response.get("error"));
        }
        return response;
    }

    private void send(String command, Object... members) {
        StringBuilder request = new StringBuilder("{\"command\":").append(Json.format(command));
        for (int i = 0; i < members.length; i += 2) {
            request.append(',').append(Json.format(members[i])).append(':').append(Json.format(members[i + 1]));
        }
        try {
            process.getOutputStream().write(request.append("}\n").toString().getBytes(UTF_8));
            process.getOutputStream().flush();
        } catch (IOException ended) {
            // Its output ends too, and receive() reports that with the log.
        }
    }

    private Map<?, ?> receive(String action) throws IOException {
        String reason;
        try {
            Optional<String> line = lines.poll(timeout.toMillis(), TimeUnit.MILLISECONDS);
            if (line == null) {
                reason = "no response within " + timeout.toMillis() + " ms";
            } else if (line.isPresent()) {
                Map<?, ?> response = Json.parseObject(line.get());
                if (response != null) {
                    return response;
                }
                reason = "expected JSON, but it printed " + line.get();
            } else {
                reason = awaitExit() ? "it exited with status " + process.exitValue() : "it closed its output";
            }
        } catch (InterruptedException interrupted) {
            // The next command would get this one's response.
            end();
            Thread.currentThread().interrupt();
            throw new InterruptedIOException("cannot " + action + ": interrupted");
        }
        end();
        throw new IOException("cannot " + action + ": " + reason + ". Its log:\n"
                + (finalLog.isEmpty() ? "(empty)" : finalLog.trim()));
    }

    private boolean awaitExit() throws InterruptedException {
        return process.waitFor(timeout);
    }

    /** Kills the process if it still runs. The servers notice that, end, and remove their directory. */
    private void end() throws IOException {
        process.destroyForcibly();
        finalLog = log();
        log.close();
    }

    @Override
    public synchronized void close() throws IOException {
        if (finalLog != null) {
            return;
        }
        send("shutdown");
        boolean interrupted = false;
        try {
            awaitExit();
        } catch (InterruptedException error) {
            interrupted = true;
        }
        end();
        if (interrupted) {
            Thread.currentThread().interrupt();
        }
    }
}
