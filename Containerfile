# Usage: docs/operating/containers.md
FROM rust:1.95-slim-bookworm AS build
WORKDIR /source
COPY . .
RUN CARGO_PROFILE_RELEASE_DEBUG=none CARGO_PROFILE_RELEASE_STRIP=symbols \
    cargo install --locked --profile lto --path crates/quorate --root /install

FROM debian:bookworm-slim
# The user id and the volumes are those of the apache/kafka image. Group 0 may write too, for
# platforms that assign the user id.
RUN useradd --uid 1000 --no-create-home appuser \
    && install -d -m 770 -o appuser -g root \
        /var/lib/kafka/data /etc/kafka/secrets /mnt/shared/config /opt/kafka/config
COPY --from=build /install/bin/quorate /usr/bin/quorate
USER 1000
VOLUME ["/var/lib/kafka/data", "/etc/kafka/secrets", "/mnt/shared/config"]
EXPOSE 9093
ENTRYPOINT ["quorate"]
CMD ["container"]
