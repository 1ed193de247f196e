# Quorate's own image: one self-contained binary, without a shell.
# Usage: docs/operating/containers.md
ARG RUST=docker.io/library/rust:1.95-slim-bookworm

FROM ${RUST} AS build
WORKDIR /source
COPY . .
# The tests name a binary that they have already built.
ARG BINARY=""
RUN [ -n "$BINARY" ] || CARGO_PROFILE_LTO_DEBUG=none packaging/image/build.sh --profile lto
RUN packaging/image/install.sh "${BINARY:-target/lto/quorate}" /out

FROM scratch
COPY --from=build /out/ /
ENV PATH=/usr/bin
# The user id and the volumes are those of the apache/kafka image.
USER 1000
VOLUME ["/var/lib/kafka/data", "/etc/kafka/secrets", "/mnt/shared/config"]
EXPOSE 9093
ENTRYPOINT ["quorate"]
CMD ["container"]
