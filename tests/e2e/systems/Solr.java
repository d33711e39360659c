import java.nio.file.Files;
import java.util.List;
import java.util.Optional;
import java.util.Properties;
import org.apache.solr.client.solrj.SolrRequest;
import org.apache.solr.client.solrj.impl.CloudSolrClient;
import org.apache.solr.client.solrj.request.CollectionAdminRequest;
import org.apache.solr.client.solrj.request.GenericSolrRequest;
import org.apache.solr.client.solrj.request.SolrQuery;
import org.apache.solr.common.SolrInputDocument;
import org.apache.solr.embedded.JettyConfig;
import org.apache.solr.embedded.JettySolrRunner;

/** Two nodes. Each round is a collection on both. */
public class Solr extends Trial {
    final int[] ports = new int[2];
    final Process[] nodes = new Process[2];
    CloudSolrClient client;

    /** Arguments: the home directory and the port. */
    public static class Node {
        public static void main(String[] args) throws Exception {
            JettyConfig settings = new JettyConfig.Builder().setPort(Integer.parseInt(args[1])).build();
            new JettySolrRunner(args[0], new Properties(), settings).start();
        }
    }

    void startNode(int id) throws Exception {
        nodes[id] = java("node" + id, "-Dsolr.configset.default.confdir=" + dir.resolve("conf"),
            "Solr$Node", dir.resolve("home" + id).toString(), "" + ports[id]);
    }

    @Override void start() throws Exception {
        Files.createDirectories(dir.resolve("conf"));
        file("conf/solrconfig.xml",
            "<config><luceneMatchVersion>10.4</luceneMatchVersion>",
            "<schemaFactory class='ClassicIndexSchemaFactory'/>",
            "<updateHandler class='solr.DirectUpdateHandler2'><updateLog/></updateHandler>",
            "<requestHandler name='/select' class='solr.SearchHandler'/></config>");
        file("conf/schema.xml",
            "<schema version='1.6'><uniqueKey>id</uniqueKey>",
            "<fieldType name='string' class='solr.StrField' docValues='true'/>",
            "<fieldType name='long' class='solr.LongPointField' docValues='true'/>",
            "<field name='id' type='string' required='true'/>",
            "<field name='_version_' type='long'/></schema>");
        for (int id = 0; id < nodes.length; id++) {
            ports[id] = freePort();
            Files.createDirectories(dir.resolve("home" + id));
            file("home" + id + "/solr.xml",
                "<solr><solrcloud><str name='host'>127.0.0.1</str>",
                "<int name='hostPort'>" + ports[id] + "</int>",
                "<str name='zkHost'>" + servers + "</str>",
                "<int name='zkClientTimeout'>6000</int></solrcloud></solr>");
            startNode(id);
        }
        client = new CloudSolrClient.Builder(List.of(servers.split(",")), Optional.empty()).build();
        await("two nodes", () -> client.getClusterStateProvider().getLiveNodes().size() == 2);
    }

    @Override void write(String name, List<String> entries) throws Exception {
        CollectionAdminRequest.createCollection(name, "_default", 1, 2).process(client);
        for (String entry : entries) client.add(name, new SolrInputDocument("id", entry));
        client.commit(name);
    }

    @Override List<String> read(String name) throws Exception {
        return client.query(name, new SolrQuery("*:*").setRows(1000)).getResults().stream()
            .map(document -> (String) document.getFieldValue("id")).toList();
    }

    @Override void extend(int number) throws Exception {
        if (number == 1) CollectionAdminRequest.createCollection(KEPT, 1, 2).process(client);
        // Each replica reloads its settings when their node has a higher version than it knows.
        String change = "{'set-user-property': {'number': " + number + "}}";
        GenericSolrRequest request = new GenericSolrRequest(SolrRequest.METHOD.POST, "/config")
            .withContent(change.getBytes(), "application/json").setRequiresCollection(true);
        await("new settings", () -> request.process(client, KEPT).getResponse().get("errorMessages") == null);
        for (String entry : entries(number)) await("a document", () -> client.add(KEPT, new SolrInputDocument("id", entry)) != null);
        await("a commit", () -> client.commit(KEPT) != null);
    }

    /** The port of the node that is the overseer. */
    int overseer() throws Exception {
        String leader = (String) CollectionAdminRequest.getOverseerStatus().process(client)
            .getResponse().get("leader");
        return leader.contains(":" + ports[0] + "_") ? 0 : 1;
    }

    @Override void fail() throws Exception {
        int old = overseer();
        nodes[old].destroyForcibly().waitFor();
        await("another overseer", () -> overseer() == 1 - old);
        startNode(old);
    }

    public static void main(String[] args) throws Exception {
        new Solr().run(args);
    }
}
