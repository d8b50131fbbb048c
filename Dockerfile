# The Highwater image; see docs/operators/install.md. packaging/test executes these instructions without a
# container engine, and rejects any that it cannot interpret.

FROM rust:1.95-slim-bookworm AS build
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
COPY packaging/container/highwater-healthcheck /usr/local/bin/highwater-healthcheck
COPY packaging/container/highwater.toml /etc/highwater/highwater.toml
RUN groupadd --gid 10001 highwater \
    && useradd --uid 10001 --gid 10001 --no-log-init --home-dir /var/lib/highwater --shell /usr/sbin/nologin highwater \
    && install -d -o highwater -g highwater -m 0700 /var/lib/highwater
# Numeric, so that Kubernetes can verify runAsNonRoot.
USER 10001:10001
ENV HIGHWATER_DATA_DIR=/var/lib/highwater
VOLUME /var/lib/highwater
EXPOSE 9092 1883 9640
HEALTHCHECK --interval=5s --timeout=3s --start-period=60s CMD ["highwater-healthcheck"]
ENTRYPOINT ["highwater"]
CMD ["start", "--config", "/etc/highwater/highwater.toml"]
