import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import org.apache.bookkeeper.client.BookKeeperAdmin;
import org.apache.bookkeeper.client.LedgerEntry;
import org.apache.bookkeeper.client.LedgerHandle;
import org.apache.bookkeeper.client.BookKeeper.DigestType;
import org.apache.bookkeeper.conf.ClientConfiguration;
import org.apache.bookkeeper.conf.ServerConfiguration;

/** Three bookies. Each round is a ledger on two of them. */
public class BookKeeper extends Trial {
    static final byte[] PASSWORD = "secret".getBytes();

    final List<String> settings = new ArrayList<>();
    final Process[] bookies = new Process[3];
    final Map<String, Long> ledgers = new ConcurrentHashMap<>();
    org.apache.bookkeeper.client.BookKeeper client;
    BookKeeperAdmin admin;

    void startBookie(int id) throws Exception {
        // Otherwise it takes the IPv6 address of the interface.
        bookies[id] = java("bookie" + id, "-Djava.net.preferIPv4Stack=true",
            "org.apache.bookkeeper.server.Main", "--conf", settings.get(id));
    }

    @Override void start() throws Exception {
        String metadata = "zk+hierarchical://" + servers.replace(',', ';') + "/ledgers";
        for (int id = 0; id < bookies.length; id++) {
            settings.add(file("bookie" + id + ".conf",
                "metadataServiceUri=" + metadata,
                "zkEnableSecurity=true",
                "zkTimeout=6000",
                "bookieId=bookie" + id,
                "bookiePort=" + freePort(),
                "listeningInterface=lo",
                "advertisedAddress=127.0.0.1",
                "allowLoopback=true",
                "journalDirectories=" + dir.resolve("journal" + id),
                "ledgerDirectories=" + dir.resolve("ledgers" + id)));
        }
        ServerConfiguration server = new ServerConfiguration();
        server.setMetadataServiceUri(metadata);
        server.setZkEnableSecurity(true);
        BookKeeperAdmin.initNewCluster(server);
        for (int id = 0; id < bookies.length; id++) startBookie(id);

        ClientConfiguration configuration = new ClientConfiguration();
        configuration.setMetadataServiceUri(metadata);
        configuration.setZkEnableSecurity(true);
        configuration.setZkTimeout(6000);
        client = new org.apache.bookkeeper.client.BookKeeper(configuration);
        admin = new BookKeeperAdmin(client);
        awaitBookies(bookies.length);
    }

    void awaitBookies(int count) throws Exception {
        await(count + " bookies", () -> admin.getAvailableBookies().size() == count);
    }

    @Override void write(String name, List<String> entries) throws Exception {
        try (LedgerHandle ledger = client.createLedger(2, 2, DigestType.CRC32C, PASSWORD)) {
            for (String entry : entries) ledger.addEntry(entry.getBytes());
            ledgers.put(name, ledger.getId());
        }
    }

    @Override List<String> read(String name) throws Exception {
        List<String> entries = new ArrayList<>();
        try (LedgerHandle ledger = client.openLedger(ledgers.get(name), DigestType.CRC32C, PASSWORD)) {
            for (LedgerEntry entry : Collections.list(ledger.readEntries(0, ledger.getLastAddConfirmed()))) {
                entries.add(new String(entry.getEntry()));
            }
        }
        return entries;
    }

    /** Bookies have no leader, so the first one has to do. */
    @Override void fail() throws Exception {
        bookies[0].destroyForcibly().waitFor();
        awaitBookies(bookies.length - 1);
        startBookie(0);
        awaitBookies(bookies.length);
    }

    public static void main(String[] args) throws Exception {
        new BookKeeper().run(args);
    }
}
