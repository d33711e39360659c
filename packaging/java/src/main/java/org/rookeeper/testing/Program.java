package org.rookeeper.testing;

import static java.nio.file.LinkOption.NOFOLLOW_LINKS;

import java.io.FileOutputStream;
import java.io.IOException;
import java.io.InputStream;
import java.io.OutputStream;
import java.net.URL;
import java.nio.file.FileAlreadyExistsException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.attribute.PosixFilePermission;
import java.nio.file.attribute.PosixFilePermissions;
import java.security.DigestInputStream;
import java.security.MessageDigest;
import java.security.NoSuchAlgorithmException;
import java.util.HexFormat;
import java.util.Locale;
import java.util.Map;
import java.util.Set;

/** Finds the program {@code roo}. */
final class Program {
    private static final Set<PosixFilePermission> PRIVATE = PosixFilePermissions.fromString("rwx------");
    private static final String ADVICE =
            "Set the system property java.io.tmpdir to another directory, or ROOKEEPER_BIN to an installed roo";

    private static Path extracted;

    private Program() {}

    /** Returns a path, or a name to look up in PATH. */
    static synchronized String find() throws IOException {
        String configured = System.getProperty("rookeeper.bin", System.getenv("ROOKEEPER_BIN"));
        if (configured != null && !configured.isEmpty()) {
            return configured;
        }
        if (extracted == null || !Files.exists(extracted)) {
            URL bundled = Program.class.getResource(platform() + "/roo");
            if (bundled == null) {
                return "roo";
            }
            extracted = extract(bundled, Path.of(System.getProperty("java.io.tmpdir")));
        }
        return extracted.toString();
    }

    /** The classifier of the jar for this machine. */
    static String platform() {
        String system = System.getProperty("os.name").toLowerCase(Locale.ROOT);
        String processor = System.getProperty("os.arch").replace("amd64", "x86_64");
        return (system.startsWith("mac") ? "osx" : system.split(" ")[0]) + "-" + processor;
    }

    /**
     * Returns this user's copy of a program, and makes it if there is none. All JVMs share it, because
     * one that is killed couldn't remove its own.
     */
    static Path extract(URL bundled, Path temporary) throws IOException {
        Path directory = Files.createDirectories(privateDirectory(temporary).resolve(hash(bundled)));
        Path program = directory.resolve("roo");
        if (!Files.exists(program)) {
            Path part = Files.createTempFile(directory, "roo", ".part");
            try (InputStream content = bundled.openStream()) {
                try (FileOutputStream copy = new FileOutputStream(part.toFile())) {
                    content.transferTo(copy);
                    // Otherwise, a crash of the machine could leave a damaged copy for good.
                    copy.getFD().sync();
                }
                Files.setPosixFilePermissions(part, PRIVATE);
                // Unlike a move, this never replaces a copy that another JVM is running.
                Files.createLink(program, part);
            } catch (FileAlreadyExistsException lostRace) {
                // The other copy has the same content.
            } finally {
                Files.delete(part);
            }
        }
        if (!Files.isExecutable(program)) {
            throw new IOException("cannot run " + program + ": it isn't executable, probably because its file"
                    + " system is mounted with noexec. " + ADVICE);
        }
        return program;
    }

    /** Returns a directory in which no other user can replace the program. */
    private static Path privateDirectory(Path temporary) throws IOException {
        // Java has no call for the user's id, and in a container the user may have no name.
        Path probe = Files.createTempFile(temporary, "rookeeper", null);
        Object user = Files.getAttribute(probe, "unix:uid");
        Files.delete(probe);
        Path directory = temporary.resolve("rookeeper-bin-" + user);
        try {
            Files.createDirectory(directory, PosixFilePermissions.asFileAttribute(PRIVATE));
        } catch (FileAlreadyExistsException earlier) {
            // It's checked below.
        }
        Map<String, Object> found = Files.readAttributes(directory, "unix:isDirectory,uid,permissions", NOFOLLOW_LINKS);
        if (!(Boolean) found.get("isDirectory")
                || !user.equals(found.get("uid"))
                || !PRIVATE.equals(found.get("permissions"))) {
            throw new IOException("cannot keep roo in " + directory + ": it must be a directory of this user with"
                    + " the mode 0700, or others could replace the program. " + ADVICE);
        }
        return directory;
    }

    private static String hash(URL bundled) throws IOException {
        try (InputStream content = bundled.openStream()) {
            MessageDigest digest = MessageDigest.getInstance("SHA-256");
            new DigestInputStream(content, digest).transferTo(OutputStream.nullOutputStream());
            return HexFormat.of().formatHex(digest.digest());
        } catch (NoSuchAlgorithmException error) {
            throw new IOException("cannot compute the hash of " + bundled, error);
        }
    }
}
