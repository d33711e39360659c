import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.stream.Stream;
import org.apache.flink.api.common.JobID;
import org.apache.flink.api.common.JobStatus;
import org.apache.flink.api.common.eventtime.WatermarkStrategy;
import org.apache.flink.api.common.serialization.SimpleStringEncoder;
import org.apache.flink.client.program.rest.RestClusterClient;
import org.apache.flink.configuration.Configuration;
import org.apache.flink.configuration.GlobalConfiguration;
import org.apache.flink.connector.file.sink.FileSink;
import org.apache.flink.connector.file.src.FileSource;
import org.apache.flink.connector.file.src.reader.TextLineInputFormat;
import org.apache.flink.runtime.clusterframework.TaskExecutorProcessUtils;
import org.apache.flink.streaming.api.environment.StreamExecutionEnvironment;
import org.apache.flink.streaming.api.functions.sink.filesystem.rollingpolicies.OnCheckpointRollingPolicy;

/** Two job managers and a task manager, whose job copies lines. Each round is a file. */
public class Flink extends Trial {
    final int[] ports = new int[2];
    final Process[] managers = new Process[2];
    Path input;
    Path output;
    RestClusterClient<String> client;
    JobID jobId;
    long firstStart;

    void startManager(int id) throws Exception {
        managers[id] = java("job-manager" + id,
            "org.apache.flink.runtime.entrypoint.StandaloneSessionClusterEntrypoint",
            "--configDir", dir.toString(), "-Drest.bind-port=" + ports[id]);
    }

    @Override void start() throws Exception {
        input = Files.createDirectories(dir.resolve("input"));
        output = Files.createDirectories(dir.resolve("output"));
        file("config.yaml",
            "high-availability.type: zookeeper",
            "high-availability.zookeeper.quorum: " + servers,
            "high-availability.zookeeper.client.acl: creator",
            "high-availability.zookeeper.client.session-timeout: 6000",
            "high-availability.storageDir: file://" + dir.resolve("managers"),
            "execution.target: remote",
            "execution.checkpointing.interval: 500ms",
            "execution.checkpointing.dir: file://" + dir.resolve("checkpoints"),
            "parallelism.default: 1",
            "jobmanager.rpc.address: 127.0.0.1",
            "jobmanager.bind-host: 127.0.0.1",
            "web.refresh-interval: 100",
            "rest.address: 127.0.0.1",
            "rest.bind-address: 127.0.0.1",
            "taskmanager.host: 127.0.0.1",
            "taskmanager.bind-host: 127.0.0.1",
            "taskmanager.memory.process.size: 1g");
        for (int id = 0; id < managers.length; id++) {
            ports[id] = freePort();
            startManager(id);
        }
        Configuration settings = GlobalConfiguration.loadConfiguration(dir.toString());
        String memory = TaskExecutorProcessUtils.generateDynamicConfigsStr(
            TaskExecutorProcessUtils.processSpecFromConfig(settings));
        java("task-manager", ("org.apache.flink.runtime.taskexecutor.TaskManagerRunner --configDir "
            + dir + " " + memory).split(" "));
        client = new RestClusterClient<>(settings, "trial");
        StreamExecutionEnvironment job = new StreamExecutionEnvironment(settings);
        FileSource<String> lines = FileSource
            .forRecordStreamFormat(new TextLineInputFormat(), flinkPath(input))
            .monitorContinuously(Duration.ofMillis(200)).build();
        job.fromSource(lines, WatermarkStrategy.noWatermarks(), "lines").sinkTo(FileSink
            .forRowFormat(flinkPath(output), new SimpleStringEncoder<String>())
            .withRollingPolicy(OnCheckpointRollingPolicy.build()).build());
        jobId = job.executeAsync().getJobID();
        await("the job", () -> runningSince() > 0);
        firstStart = runningSince();
    }

    /** When the job last began to run. It changes with every restart, and with a new job master. */
    long runningSince() throws Exception {
        return client.getJobDetails(jobId).get().getTimestamps().get(JobStatus.RUNNING);
    }

    @Override void checkUndisturbed() throws Exception {
        if (runningSince() != firstStart) throw new IllegalStateException("the job has restarted");
    }

    static org.apache.flink.core.fs.Path flinkPath(Path path) {
        return new org.apache.flink.core.fs.Path(path.toUri());
    }

    /** The job has acknowledged the entries once it has written them to finished files. */
    @Override void write(String name, List<String> entries) throws Exception {
        // The job ignores files whose name begins with a dot.
        Path file = Path.of(file("input/." + name, entries.stream()
            .map(entry -> name + " " + entry).toArray(String[]::new)));
        Files.move(file, input.resolve(name));
        await(name, () -> read(name).size() >= entries.size());
    }

    @Override List<String> read(String name) throws Exception {
        try (Stream<Path> files = Files.walk(output)) {
            List<Path> finished = files
                .filter(file -> file.getFileName().toString().startsWith("part-")).toList();
            return finished.stream().flatMap(Flink::lines)
                .filter(line -> line.startsWith(name + " "))
                .map(line -> line.substring(name.length() + 1)).toList();
        }
    }

    static Stream<String> lines(Path file) {
        try {
            return Files.readAllLines(file).stream();
        } catch (java.io.IOException e) {
            throw new java.io.UncheckedIOException(e);
        }
    }

    int leader() {
        return client.getWebInterfaceURL().endsWith(":" + ports[0]) ? 0 : 1;
    }

    @Override void fail() throws Exception {
        int old = leader();
        managers[old].destroyForcibly().waitFor();
        await("another job manager", () -> leader() == 1 - old);
        startManager(old);
    }

    public static void main(String[] args) throws Exception {
        new Flink().run(args);
    }
}
