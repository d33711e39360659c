import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.List;
import org.apache.dubbo.config.ApplicationConfig;
import org.apache.dubbo.config.ProtocolConfig;
import org.apache.dubbo.config.ReferenceConfig;
import org.apache.dubbo.config.RegistryConfig;
import org.apache.dubbo.config.ServiceConfig;
import org.apache.dubbo.config.bootstrap.DubboBootstrap;

/**
 * Two providers of a service that stores each round in a file. A provider that replaces another one
 * has a new port, which the consumer can only learn from ZooKeeper.
 */
public class Dubbo extends Trial {
    public interface Store {
        void write(String name, List<String> entries) throws IOException;

        List<String> read(String name) throws IOException;

        int port();
    }

    /** Arguments: the directory, the ZooKeeper servers and the port. */
    public record Provider(Path dir, int port) implements Store {
        @Override public void write(String name, List<String> entries) throws IOException {
            Files.write(dir.resolve(name), entries);
        }

        @Override public List<String> read(String name) throws IOException {
            return Files.readAllLines(dir.resolve(name));
        }

        public static void main(String[] args) {
            Provider provider = new Provider(Path.of(args[0]), Integer.parseInt(args[2]));
            ServiceConfig<Store> service = new ServiceConfig<>();
            service.setInterface(Store.class);
            service.setRef(provider);
            application("provider", args[0], args[1])
                .protocol(new ProtocolConfig("dubbo", provider.port)).service(service).start().await();
        }
    }

    final ArrayDeque<Process> providers = new ArrayDeque<>();
    Store store;

    static DubboBootstrap application(String name, String dir, String servers) {
        // Dubbo keeps its caches there.
        System.setProperty("user.home", dir);
        ApplicationConfig application = new ApplicationConfig(name);
        application.setQosEnable(false);
        application.setEnableFileCache(false);
        RegistryConfig registry =
            new RegistryConfig("zookeeper://" + servers.replaceFirst(",", "?backup="));
        registry.setSession(6000);
        return DubboBootstrap.getInstance().application(application).registry(registry);
    }

    /** Returns when the consumer has found the new provider. */
    void startProvider() throws Exception {
        int port = freePort();
        providers.add(java("provider" + port, "Dubbo$Provider", dir.toString(), servers, "" + port));
        await("the provider on port " + port, () -> store.port() == port);
    }

    @Override void start() throws Exception {
        ReferenceConfig<Store> reference = new ReferenceConfig<>();
        reference.setInterface(Store.class);
        reference.setCheck(false);
        reference.setTimeout(10_000);
        application("consumer", dir.toString(), servers).reference(reference).start();
        store = reference.get();
        startProvider();
        startProvider();
    }

    @Override void write(String name, List<String> entries) throws Exception {
        store.write(name, new ArrayList<>(entries));
    }

    @Override List<String> read(String name) throws Exception {
        return store.read(name);
    }

    /** Providers have no leader, so the oldest one has to do. */
    @Override void fail() throws Exception {
        providers.remove().destroyForcibly().waitFor();
        startProvider();
    }

    public static void main(String[] args) throws Exception {
        new Dubbo().run(args);
    }
}
