# The image contains one static program and the CA certificates. Build it in the root of the repository:
#
#   docker build -f deploy/Dockerfile -t cloudlysis --build-arg COMMIT=$(git rev-parse --short=12 HEAD) .
#
# With `--build-arg PROGRAMS=prebuilt` it uses the programs of `deploy/build dist/programs`.
ARG PROGRAMS=compiled

FROM rust:1.95.0-bookworm@sha256:6258907abe69656e41cd992e0b705cdcfabcbbe3db374f92ed2d47121282d4a1 AS compiled
# The image provides the system and rustup. The compiler must be at least the `rust-version` of Cargo.toml.
RUN rustup toolchain install 1.100.1 --profile minimal
ENV RUSTUP_TOOLCHAIN=1.100.1
ARG COMMIT
WORKDIR /src
COPY . .
RUN --mount=type=cache,target=/usr/local/cargo/registry --mount=type=cache,target=/src/target \
    CLOUDLYSIS_COMMIT="$COMMIT" deploy/build /out

FROM scratch AS prebuilt
COPY dist/programs /out

# The name of a stage has no tag.
# hadolint ignore=DL3006
FROM ${PROGRAMS} AS programs

FROM scratch AS cloudlysis
ARG COMMIT
LABEL org.opencontainers.image.title="Cloudlysis" \
      org.opencontainers.image.version="0.4.0" \
      org.opencontainers.image.revision="$COMMIT" \
      org.opencontainers.image.licenses="Apache-2.0"
COPY --from=programs --chmod=755 /out/ca-certificates.crt /etc/ssl/certs/
COPY --from=programs --chmod=755 /out/cloudlysis /usr/local/bin/
# A new volume gets the owner of this folder.
COPY --from=programs --chown=65532:65532 /out/data /data
COPY --from=programs --chown=65532:65532 /out/data /backup
# Docker kills a container 10 s after SIGTERM, unless it is told otherwise.
ENV PATH=/usr/local/bin CLOUDLYSIS_LOG_FORMAT=json \
    SERVE_LISTEN=0.0.0.0:8080 SERVE_DATA=/data SERVE_DRAIN_DEADLINE_MS=7000 \
    GATEWAY_LISTEN=0.0.0.0:8080 \
    AGGREGATE_LISTEN=0.0.0.0:8080 AGGREGATE_DATA=/data AGGREGATE_DRAIN_DEADLINE_MS=7000 \
    PROJECTION_LISTEN=0.0.0.0:8080 PROJECTION_DATA=/data PROJECTION_DRAIN_DEADLINE_MS=7000 \
    RUNNER_LISTEN=0.0.0.0:8080 RUNNER_DATA=/data RUNNER_DRAIN_DEADLINE_MS=7000
# In this order the folder belongs to root, so a node cannot change its manifests.
WORKDIR /app
USER 65532:65532
EXPOSE 8080
HEALTHCHECK --interval=10s --timeout=5s --start-period=2m CMD ["cloudlysis", "health"]
ENTRYPOINT ["cloudlysis"]

# The example with its folder, for separate nodes. With `--app NAME` and `cloudlysis deploy`, an application needs no image.
FROM cloudlysis AS shop
COPY --chmod=755 examples/shop /app

FROM scratch AS shop-services
COPY --from=programs --chmod=755 /out/shop-services /usr/local/bin/
COPY --from=programs --chown=65532:65532 /out/data /data
USER 65532:65532
ENTRYPOINT ["/usr/local/bin/shop-services", "--listen", "0.0.0.0:7070", "--data", "/data/ledger.jsonl"]

# The last stage is the default.
FROM cloudlysis
