#!/bin/sh
# Downloads this Debian release's source package of Apache ZooKeeper, and builds the tests of its C
# client in ./source, without Debian's patches. CLASSPATH must contain Apache's compiler for jute.
set -eu
rm -rf apt source
mkdir -p apt/lists/partial source

# Few machines list sources of source packages, so apt gets a list and a state of its own.
release=$(. /etc/os-release && echo "$VERSION_CODENAME")
apt-get indextargets --no-release-info --format 'deb-src $(REPO_URI) $(RELEASE) $(COMPONENT)' \
  "Release: $release" | sort -u >apt/sources.list
apt() {
  apt-get -qq -o "Dir::Etc::SourceList=$PWD/sources.list" -o Dir::Etc::SourceParts=- \
    -o "Dir::State::Lists=$PWD/lists" -o "Dir::Cache=$PWD" "$@"
}
(cd apt && apt update && apt source --download-only zookeeper)
tar --extract --no-same-owner --strip-components=1 --directory source --file apt/zookeeper_*.orig.tar.?z

cd source/zookeeper-client/zookeeper-client-c
mkdir generated
(cd generated && java org.apache.jute.compiler.generated.Rcc -l c ../../../zookeeper-jute/src/main/resources/zookeeper.jute)
autoreconf --install --force
# Its probes are in K&R C. If the compiler rejects them, the tests of IPv6 are silently left out.
./configure --disable-dependency-tracking CFLAGS=-fpermissive
# Version 3.8.0 calls a function that OpenSSL 3 lacks, and relies on headers that GCC no longer includes.
# It's written in C++11, and other people's code keeps its standard.
make zktest-mt CFLAGS="-O0 -w -D_GNU_SOURCE '-DFIPS_mode()=0'" \
  CXXFLAGS='-O0 -w -std=c++11 -DENABLE_XML_OUTPUT -include ctime -include unistd.h'
