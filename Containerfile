# Quorate's own image: one self-contained binary, without a shell.
# Usage: docs/operating/containers.md
ARG RUST=docker.io/library/rust:1.100-slim-bookworm

FROM ${RUST} AS build
# Only the JMX bridge needs Java. The overlay runs it under its base's.
RUN command -v javac || { apt-get update && \
    apt-get install --yes --no-install-recommends default-jdk-headless; }
WORKDIR /source
COPY . .
# The tests name a binary that they have already built.
ARG BINARY=""
# With KERBEROS=true, the binary has GSSAPI, and the image has the shared libraries that it needs.
ARG KERBEROS=""
ENV CARGO_PROFILE_LTO_DEBUG=none
RUN [ -n "$BINARY$KERBEROS" ] || packaging/image/build.sh --profile lto
RUN [ -n "$BINARY" ] || [ -z "$KERBEROS" ] || { apt-get update && \
    apt-get install --yes --no-install-recommends libkrb5-dev libclang-dev pkg-config && \
    cargo build --locked --package quorate --profile lto --features gssapi; }
RUN packaging/image/install.sh "${BINARY:-target/lto/quorate}" /out "$KERBEROS"

FROM scratch
COPY --from=build /out/ /
ENV PATH=/usr/bin
# The user id and the volumes are those of the apache/kafka image.
USER 1000
VOLUME ["/var/lib/kafka/data", "/etc/kafka/secrets", "/mnt/shared/config"]
EXPOSE 9093
ENTRYPOINT ["quorate"]
CMD ["container"]
