package org.rookeeper.testing;

import java.io.IOException;
import java.util.LinkedHashMap;
import java.util.Map;
import org.junit.jupiter.api.extension.ExtensionContext;
import org.junit.jupiter.api.extension.ParameterContext;
import org.junit.jupiter.api.extension.ParameterResolutionException;
import org.junit.jupiter.api.extension.ParameterResolver;

/**
 * Starts servers for parameters of the types {@link TestingServer} and {@link TestingCluster}.
 *
 * <p>Each test gets new servers, which it shares with its {@code @BeforeEach} and {@code @AfterEach}
 * methods. If a {@code @BeforeAll} method or the constructor has such a parameter, all tests of the
 * class share its servers instead. If a test fails, the log of its servers is printed.
 *
 * <p>Use it with {@code @ExtendWith}, or configure it in a static field with {@code
 * @RegisterExtension}.
 */
public final class RooKeeperExtension implements ParameterResolver {
    private final int clusterSize;
    private final Map<String, Object> settings;

    /** Creates an extension with default settings, whose clusters have three servers. */
    public RooKeeperExtension() {
        this(3, Map.of());
    }

    private RooKeeperExtension(int clusterSize, Map<String, Object> settings) {
        this.clusterSize = clusterSize;
        this.settings = settings;
    }

    /** Returns a copy whose clusters have this many servers. */
    public RooKeeperExtension withClusterSize(int size) {
        return new RooKeeperExtension(size, settings);
    }

    /** Returns a copy whose servers also have this key of zoo.cfg. */
    public RooKeeperExtension withSetting(String key, Object value) {
        Map<String, Object> more = new LinkedHashMap<>(settings);
        more.put(key, value);
        return new RooKeeperExtension(clusterSize, more);
    }

    @Override
    public boolean supportsParameter(ParameterContext parameter, ExtensionContext context) {
        Class<?> type = parameter.getParameter().getType();
        return type == TestingServer.class || type == TestingCluster.class;
    }

    @Override
    public Object resolveParameter(ParameterContext parameter, ExtensionContext context) {
        ExtensionContext.Store store = context.getStore(ExtensionContext.Namespace.create(this));
        Class<?> type = parameter.getParameter().getType();
        return store.computeIfAbsent(type, _ -> new Running(start(type), context), Running.class).servers;
    }

    private TestingServers start(Class<?> type) {
        try {
            return type == TestingServer.class
                    ? new TestingServer(settings)
                    : new TestingCluster(clusterSize, settings);
        } catch (IOException error) {
            throw new ParameterResolutionException(error.getMessage(), error);
        }
    }

    /** JUnit closes it with its context. */
    private record Running(TestingServers servers, ExtensionContext context) implements AutoCloseable {
        @Override
        public void close() throws IOException {
            servers.close();
            if (context.getExecutionException().isPresent()) {
                System.err.print(servers.getLog());
            }
        }
    }
}
