import java.io.BufferedReader;
import java.io.File;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.net.BindException;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.ConcurrentSkipListSet;
import java.util.concurrent.ThreadLocalRandom;
import java.util.stream.IntStream;

/**
 * Runs a system and writes to it without a pause. `tests/e2e/src/systems.rs` sends a command per line
 * and gets a line for each. Arguments: a directory, and the addresses of the ZooKeeper servers.
 */
abstract class Trial {
    static final Duration PATIENCE = Duration.ofMinutes(2);
    /** The name of the table, topic or collection that `extend` works on. */
    static final String KEPT = "kept";

    Path dir;
    String servers;
    private final ConcurrentLinkedQueue<Process> processes = new ConcurrentLinkedQueue<>();
    private final ConcurrentSkipListSet<Integer> acknowledged = new ConcurrentSkipListSet<>();
    private List<Long> knownSessions;
    private int extensions;
    private volatile int round;
    private volatile boolean over;

    /** Starts the system. */
    abstract void start() throws Exception;

    /** Writes entries under a new name. The system has acknowledged them when this returns. */
    abstract void write(String name, List<String> entries) throws Exception;

    /** Reads the entries under a name, in any order. */
    abstract List<String> read(String name) throws Exception;

    /** Kills the system's leading process, waits until another one leads, and restarts it. */
    abstract void fail() throws Exception;

    /** Fails if the system has restarted its work since `start`. Not every system can check this. */
    void checkUndisturbed() throws Exception {
        throw new UnsupportedOperationException();
    }

    /** The ids of the system's sessions. */
    List<Long> sessions() throws Exception {
        throw new UnsupportedOperationException();
    }

    /** Restarts the system's clients as an operator would, so that they read their key stores again. */
    void restart() throws Exception {
        throw new UnsupportedOperationException();
    }

    /** Fails unless the system writes, and has the same sessions as at the last call since `restart`. */
    private void checkSessions() throws Exception {
        awaitRound();
        List<Long> current = sessions();
        if (knownSessions != null && !knownSessions.equals(current)) throw new IllegalStateException("a session was lost");
        knownSessions = current;
    }

    /** Changes the settings or the schema of `KEPT`, and adds `entries(number)`. The first number is 1. */
    void extend(int number) throws Exception {
        throw new UnsupportedOperationException();
    }

    private void extendAndCheck() throws Exception {
        awaitRound();
        extend(++extensions);
        List<String> all = IntStream.rangeClosed(1, extensions).boxed().flatMap(it -> entries(it).stream()).sorted().toList();
        await("all entries", () -> read(KEPT).stream().distinct().sorted().toList().equals(all));
    }

    final void run(String[] args) throws Exception {
        PrintStream answers = System.out;
        System.setOut(System.err);
        Runtime.getRuntime().addShutdownHook(
            new Thread(() -> processes.forEach(Process::destroyForcibly)));
        dir = Path.of(args[0]);
        servers = args[1];
        try (BufferedReader commands = new BufferedReader(new InputStreamReader(System.in))) {
            start();
            Thread writer = new Thread(this::writeRounds);
            writer.setDaemon(true);
            writer.start();
            for (String line = commands.readLine(); line != null; line = commands.readLine()) {
                switch (line) {
                    case "fail" -> fail();
                    case "extend" -> extendAndCheck();
                    case "undisturbed" -> checkUndisturbed();
                    case "sessions" -> checkSessions();
                    case "restart" -> {
                        restart();
                        knownSessions = null;
                    }
                    case "finish" -> {
                        over = true;
                        writer.join(PATIENCE.toMillis());
                        check();
                    }
                    default -> awaitRound();
                }
                answers.println(acknowledged.size());
            }
            System.exit(0);
        } catch (Throwable e) {
            e.printStackTrace();
            System.exit(1);
        }
    }

    static List<String> entries(int round) {
        return IntStream.range(10, 20).mapToObj(entry -> round + "-" + entry).toList();
    }

    private void writeRounds() {
        for (; !over; round++) {
            try {
                Thread.sleep(Integer.getInteger("trial.pauseMs", 100));
                write("round" + round, entries(round));
                acknowledged.add(round);
            } catch (Exception e) {
                e.printStackTrace();
            }
        }
    }

    /** Waits until the system has acknowledged something that was written after this call. */
    private void awaitRound() throws Exception {
        int last = round;
        await("a write", () -> acknowledged.higher(last) != null);
    }

    /** Parts of the system may still be starting. */
    private void check() throws Exception {
        for (int round : acknowledged) {
            await("round " + round,
                () -> read("round" + round).stream().sorted().toList().equals(entries(round)));
        }
    }

    /** Waits for a condition, which may throw exceptions until then. */
    static void await(String what, Callable<Boolean> condition) throws Exception {
        long end = System.nanoTime() + PATIENCE.toNanos();
        Exception failure = null;
        while (System.nanoTime() < end) {
            try {
                if (condition.call()) return;
                failure = null;
            } catch (Exception e) {
                failure = e;
            }
            Thread.sleep(50);
        }
        throw new IllegalStateException("waited in vain for " + what, failure);
    }

    /** A port below those of outgoing connections, which could take it while a process restarts. */
    static int freePort() throws Exception {
        while (true) {
            int port = ThreadLocalRandom.current().nextInt(11_000, 31_000);
            try (ServerSocket socket = new ServerSocket(port, 1, InetAddress.getLoopbackAddress())) {
                return port;
            } catch (BindException e) {
                // Somebody uses it.
            }
        }
    }

    /** Writes a file with these lines. */
    final String file(String name, String... lines) throws Exception {
        return Files.write(dir.resolve(name), Arrays.asList(lines)).toString();
    }

    /** Writes a file with settings for Hadoop or HBase: names and values in turn. */
    final String site(String name, String... settings) throws Exception {
        StringBuilder text = new StringBuilder("<configuration>");
        for (int i = 0; i < settings.length; i += 2) {
            text.append("<property><name>" + settings[i] + "</name>");
            text.append("<value>" + settings[i + 1] + "</value></property>\n");
        }
        return file(name, text + "</configuration>");
    }

    /** Starts a class of the system in a process of its own. Its output goes to NAME.log. */
    final Process java(String name, String... arguments) throws Exception {
        List<String> command = new ArrayList<>(List.of("java", "-cp",
            dir + File.pathSeparator + System.getProperty("java.class.path")));
        command.addAll(List.of(arguments));
        return process(name, command);
    }

    final Process process(String name, List<String> command) throws Exception {
        File log = dir.resolve(name + ".log").toFile();
        Process process = new ProcessBuilder(command).directory(dir.toFile())
            .redirectErrorStream(true).redirectOutput(ProcessBuilder.Redirect.appendTo(log)).start();
        processes.add(process);
        return process;
    }
}
