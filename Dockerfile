# Three images. The default (last stage) has only the binary. `--target with-shell` adds a shell and core utilities.
# `--target drop-in` also starts as root, takes over the data directory and drops privileges. See docs/guide/containers.md.

ARG RUST_IMAGE=rust:1.95-bookworm
ARG SHELL_IMAGE=debian:bookworm-slim

FROM ${RUST_IMAGE} AS build
WORKDIR /source
COPY . .
# A profile-guided build. `--build-arg BUILD_FLAGS=--no-pgo` is quicker to build and slower to run.
ARG BUILD_FLAGS=
RUN cargo xtask build --static ${BUILD_FLAGS} && docker/root.sh target/product/redoubt /image

FROM ${SHELL_IMAGE} AS with-shell
COPY --from=build /image/usr/local/bin/ /usr/local/bin/
COPY --from=build /image/bitnami/ /bitnami/
COPY --from=build /image/etc/ssl/ /etc/ssl/
RUN groupadd --system --gid 999 redis && useradd --system --uid 999 --gid 999 --home-dir /data redis \
    && mkdir -p /data && chown 999:999 /data
ENV PATH=/usr/local/bin:/usr/bin:/bin
WORKDIR /data
VOLUME /data
USER 999:999
EXPOSE 6379 6400 26379
STOPSIGNAL SIGTERM
HEALTHCHECK --interval=10s --timeout=5s --start-period=10s CMD ["/usr/local/bin/redoubt", "healthcheck"]
ENTRYPOINT ["/usr/local/bin/redoubt", "container"]

FROM with-shell AS drop-in
USER 0:0
ENV REDOUBT_RUN_AS=999:999

FROM scratch
COPY --from=build /image/ /
ENV PATH=/usr/local/bin:/usr/bin:/bin
WORKDIR /data
VOLUME /data
# The user of the common image: its volumes open without a chown.
USER 999:999
EXPOSE 6379 6400 26379
STOPSIGNAL SIGTERM
HEALTHCHECK --interval=10s --timeout=5s --start-period=10s CMD ["/usr/local/bin/redoubt", "healthcheck"]
ENTRYPOINT ["/usr/local/bin/redoubt", "container"]
