# `waybill` on Debian, and nothing beside it. From the top of the repository:
#
#     docker build -f docker/Dockerfile -t waybill .
#
# A binary that is there already is packed without compiling; the folder that holds it is the context then:
#
#     docker build -f docker/Dockerfile -t waybill --build-arg BINARY=prebuilt target/release
#
# Needs BuildKit, Docker's builder since version 23: it leaves out the stage that is not asked for.
ARG BINARY=compiled

FROM rust:1.100-slim-trixie AS compiled
WORKDIR /source
COPY . .
# The caches stay with the builder: a second build compiles what has changed.
RUN --mount=type=cache,target=/usr/local/cargo/registry \
    --mount=type=cache,target=/source/target \
    CARGO_PROFILE_DIST_STRIP=debuginfo cargo build --profile dist --locked --package waybill --bin waybill \
    && cp target/dist/waybill /waybill

FROM scratch AS prebuilt
COPY waybill /waybill

FROM ${BINARY} AS binary

FROM debian:trixie-slim
# No bucket can be used without the certificate authorities.
RUN apt-get update && apt-get install --yes --no-install-recommends ca-certificates \
    && rm -rf /var/lib/apt/lists/*
# For all that a node keeps: a new volume mounted there belongs to the node's user.
RUN useradd --uid 10001 --home-dir /var/lib/waybill --no-create-home --shell /usr/sbin/nologin waybill \
    && install --directory --owner waybill /var/lib/waybill
COPY --from=binary /waybill /usr/local/bin/waybill
# By its number: Kubernetes sees from it that this is not root.
USER 10001
WORKDIR /var/lib/waybill
# Kafka clients, other nodes, other organisations' connectors, this organisation's operators.
EXPOSE 9092 9094 9095 9096
# What is under way is answered, and everything is on the disk within ten seconds: `docker stop --time 30` allows for that.
STOPSIGNAL SIGTERM
ENTRYPOINT ["waybill"]
CMD ["--help"]
