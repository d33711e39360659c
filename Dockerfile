# `docker build --tag rookeeper:0.5.0 .` compiles the program and makes an image that can replace the
# official one. With `--build-arg VARIANT=minimal`, it contains little more than the program.
# `cargo xtask release` has the program already, and replaces the stage `files` by a directory.

# The FROM lines repeat these defaults, or else buildah 1.28 would skip the stages that they name.
ARG VARIANT=full
ARG SYSTEM=system

FROM docker.io/library/rust:1.95-bookworm AS build
WORKDIR /src
COPY . .
RUN cargo xtask release --image-files

FROM scratch AS files
COPY --from=build /src/target/release-files.work/image/ /

# The tools that probes and start scripts use in the official image.
FROM docker.io/library/debian:bookworm-slim AS system
RUN apt-get update && apt-get install --yes --no-install-recommends curl netcat-openbsd procps wget && \
  rm -r /var/lib/apt/lists && useradd --uid 1000 --home-dir /data zookeeper

FROM ${SYSTEM:-system} AS full
COPY --from=files /full/ /
ENV PATH=/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin:/apache-zookeeper-3.10.0-bin/bin
ENV ROOKEEPER_IN_IMAGE=1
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
      org.opencontainers.image.version="0.5.0" \
      org.opencontainers.image.source="https://rookeeper.invalid/repository" \
      org.opencontainers.image.licenses="Apache-2.0"
COPY --from=files /root/ /
# The directories and the user id are those of the official zookeeper image.
COPY --from=files --chown=1000:1000 /empty/ /conf/
COPY --from=files --chown=1000:1000 /empty/ /data/
COPY --from=files --chown=1000:1000 /empty/ /datalog/
COPY --from=files --chown=1000:1000 /empty/ /logs/
# For `roo init` and `roo join`.
ENV ROO_DIR=/data/ensemble
# New data only needs /data. Compose passes an anonymous volume with existing logs on to the next
# container only if its image declares /datalog, too.
VOLUME ["/data", "/datalog"]
EXPOSE 2181 2888 3888 8080
# This doesn't require a leader: Swarm only lets healthy containers find each other, and restarts the
# others. The start period is for servers that read gigabytes of data.
HEALTHCHECK --interval=10s --timeout=10s --retries=6 --start-period=1h \
  CMD ["/usr/bin/roo", "server", "--container", "--alive"]
CMD ["server", "--container"]
