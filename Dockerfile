# The Highwater image; see docs/operators/install.md. packaging/test executes these instructions without a
# container engine, and rejects any that it cannot interpret.

FROM rust:1.100-slim-bookworm AS build
WORKDIR /src
COPY . .
# For `highwater version`: the build context has no .git.
ARG BUILD_COMMIT
RUN packaging/build --output /packages \
    && mkdir /out \
    && tar -xzf /packages/*.tar.gz -C /out --strip-components=1

FROM debian:12-slim
# For fetching OAuth token keys over HTTPS.
COPY --from=build /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/ca-certificates.crt
COPY --from=build /out/ /usr/local/
COPY packaging/container/bin/ /usr/local/bin/
COPY packaging/container/highwater.toml /usr/local/share/highwater/default.toml
COPY packaging/container/kafka.toml /usr/local/share/highwater/kafka.toml
COPY packaging/container/highwater.toml /etc/highwater/highwater.toml
# The volumes of Kafka's images are writable for the group root.
RUN groupadd --gid 10001 highwater \
    && useradd --uid 10001 --gid 10001 --groups root --no-log-init --home-dir /var/lib/highwater --shell /usr/sbin/nologin highwater \
    && install -d -o highwater -g highwater -m 0700 /var/lib/highwater
# The data directories and tools of Kafka's images; see docs/operators/kafka-settings.md.
RUN install -d -o 1000 -g 0 -m 0775 /var/lib/kafka /var/lib/kafka/data /tmp/kafka-logs /tmp/kraft-combined-logs \
    && install -d -o 1001 -g 0 -m 0775 /bitnami/kafka /bitnami/kafka/data \
    && for directory in /usr/bin /opt/kafka/bin /opt/bitnami/kafka/bin; do \
        mkdir -p $directory; \
        for tool in kafka-topics kafka-broker-api-versions kafka-cluster; do \
            ln -s /usr/local/bin/highwater-kafka-tool $directory/$tool; \
            ln -s $tool $directory/$tool.sh; \
        done; \
    done
# Numeric, so that Kubernetes can verify runAsNonRoot. Without a group, so that the user keeps both of its own.
USER 10001
ENV HIGHWATER_DATA_DIR=/var/lib/highwater
VOLUME /var/lib/highwater
EXPOSE 9092 1883 9640
HEALTHCHECK --interval=5s --timeout=3s --start-period=60s CMD ["highwater-healthcheck"]
ENTRYPOINT ["highwater-entrypoint"]
