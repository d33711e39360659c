/**
 * Temporary RooKeeper servers for tests of programs that use ZooKeeper.
 *
 * <p>{@link org.rookeeper.testing.TestingServer} and {@link org.rookeeper.testing.TestingCluster}
 * are shaped like Curator's classes of these names, and {@link
 * org.rookeeper.testing.RooKeeperExtension} passes them to JUnit tests.
 *
 * <p>They run the program {@code roo}: the one in the system property {@code rookeeper.bin} or the
 * environment variable {@code ROOKEEPER_BIN}, else the one in this platform's jar, else the one in
 * {@code PATH}.
 */
package org.rookeeper.testing;
