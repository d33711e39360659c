# `docker build --tag rookeeper:0.7.0 .` compiles the program and makes an image that can replace the
# official one, Bitnami's and Confluent's. With `--build-arg VARIANT=minimal`, it contains little more
# than the program. `cargo xtask release` has the program already, and replaces the stage `files` by a
# directory.

# The last FROM line repeats this default, or else buildah 1.28 would skip the stage that it names.
ARG VARIANT=full

FROM docker.io/library/rust:1.100-bookworm AS build
WORKDIR /src
COPY . .
RUN cargo xtask release --image-files

FROM scratch AS files
COPY --from=build /src/target/release-files.work/image/ /

FROM docker.io/library/debian:bookworm-slim AS full
# The tools that probes and start scripts use in the other images.
RUN apt-get update && \
  apt-get install --yes --no-install-recommends curl gosu netcat-openbsd openssl procps wget && \
  rm -r /var/lib/apt/lists && useradd --uid 1000 --home-dir /data zookeeper && \
  useradd --non-unique --uid 1000 --gid 1000 --home-dir /data appuser
COPY --from=files /full/ /
ENV PATH=/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin:/apache-zookeeper-3.10.0-bin/bin
# Start scripts expect the official image's variables. To the server they count as unset, and the odd
# spellings tell them from a user's choice of the same value.
ENV ZOO_CONF_DIR=/conf \
    ZOOCFGDIR=/conf \
    ZOO_DATA_DIR=/data/ \
    ZOO_DATA_LOG_DIR=/datalog/ \
    ZOO_LOG_DIR=/logs \
    ZOO_TICK_TIME=2000 \
    ZOO_INIT_LIMIT=05 \
    ZOO_SYNC_LIMIT=02 \
    ZOO_AUTOPURGE_PURGEINTERVAL=00 \
    ZOO_AUTOPURGE_SNAPRETAINCOUNT=03 \
    ZOO_MAX_CLIENT_CNXNS=60 \
    ZOO_STANDALONE_ENABLED=true \
    ZOO_ADMINSERVER_ENABLED=true
WORKDIR /apache-zookeeper-3.10.0-bin
ENTRYPOINT ["/docker-entrypoint.sh"]

FROM scratch AS minimal
COPY --from=files /minimal/ /
ENV PATH=/usr/bin
USER 1000:1000
ENTRYPOINT ["/usr/bin/roo"]

FROM ${VARIANT:-full}
LABEL org.opencontainers.image.title="RooKeeper" \
      org.opencontainers.image.description="A coordination service compatible with Apache ZooKeeper" \
      org.opencontainers.image.version="0.7.0" \
      org.opencontainers.image.source="https://rookeeper.invalid/repository" \
      org.opencontainers.image.licenses="Apache-2.0"
COPY --from=files /root/ /
# ROO_DIR is for `roo init` and `roo join`.
ENV ROOKEEPER_IN_IMAGE=1 ROOKEEPER_HEALTH_DIR=/dev/shm/rookeeper ROO_DIR=/data/ensemble
# Compose passes the anonymous volumes of the former image on only if this one declares them, too.
VOLUME ["/data", "/datalog", "/var/lib/zookeeper/data", "/var/lib/zookeeper/log"]
EXPOSE 2181 2888 3888 8080
# This doesn't require a leader: Swarm only lets healthy containers find each other, and restarts the
# others. The first check comes after one interval, since older engines have no --start-interval. There
# is no start period, because a user's own check would inherit it.
HEALTHCHECK --interval=2s --timeout=10s --retries=30 \
  CMD ["/usr/bin/roo", "server", "--alive", "--if-started"]
CMD ["zkServer.sh", "start-foreground"]
