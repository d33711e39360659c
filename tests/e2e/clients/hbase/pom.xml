<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>e2e</groupId><artifactId>hbase</artifactId><version>1</version>
  <dependencies>
    <!-- They replace HBase's own Hadoop, which calls a method that Java 25 doesn't support. -->
    <dependency><groupId>org.apache.hadoop</groupId><artifactId>hadoop-common</artifactId><version>3.5.0</version></dependency>
    <dependency><groupId>org.apache.hadoop</groupId><artifactId>hadoop-auth</artifactId><version>3.5.0</version></dependency>
    <!-- HBase 3.0 needs hbase-protocol-shaded of the same version, which isn't available. -->
    <dependency><groupId>org.apache.hbase</groupId><artifactId>hbase-zookeeper</artifactId><version>2.6.7</version></dependency>
  </dependencies>
</project>
