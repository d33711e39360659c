<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>e2e</groupId><artifactId>kafka</artifactId><version>1</version>
  <dependencies>
    <!-- It must come first, so that Maven takes its version of SLF4J. -->
    <dependency><groupId>ch.qos.logback</groupId><artifactId>logback-classic</artifactId><version>1.6.10</version></dependency>
    <!-- Later releases don't use ZooKeeper. -->
    <dependency><groupId>org.apache.kafka</groupId><artifactId>kafka_2.13</artifactId><version>3.9.2</version></dependency>
  </dependencies>
</project>
