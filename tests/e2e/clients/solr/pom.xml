<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>e2e</groupId><artifactId>solr</artifactId><version>1</version>
  <dependencies>
    <dependency><groupId>org.apache.solr</groupId><artifactId>solr-solrj-zookeeper</artifactId><version>10.1.0</version></dependency>
  </dependencies>
</project>
