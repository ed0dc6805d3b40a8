# Both stages are of one Debian release: librdkafka is linked with glibc, and a program runs on no older one than it was made with.
FROM golang:1.27-bookworm AS build
WORKDIR /src
ENV GOCACHE=/var/cache/go-build
# The modules first: they are fetched again only when this list changes.
COPY go.mod go.sum ./
RUN go mod download
COPY . .
# The name of a release, for --version. The build has no git to ask.
ARG RELEASE
RUN --mount=type=cache,target=/var/cache/go-build \
    CGO_ENABLED=1 go build -trimpath -ldflags "-w -X main.release=${RELEASE}" -o /out/kafkasync ./cmd/kafkasync

FROM debian:bookworm-slim
# ca-certificates has no version here: the newest authorities are the right ones, and an old version leaves Debian's archive.
# hadolint ignore=DL3008
RUN apt-get update \
    && apt-get install -y --no-install-recommends ca-certificates \
    && rm -rf /var/lib/apt/lists/* \
    && groupadd --system --gid 10001 kafkasync \
    && useradd --system --uid 10001 --gid kafkasync --no-create-home --home-dir /var/lib/kafkasync --shell /usr/sbin/nologin kafkasync \
    && install -d -o kafkasync -g kafkasync -m 1777 /var/lib/kafkasync
LABEL org.opencontainers.image.source=https://github.com/kafkasync/kafkasync
COPY --from=build /out/kafkasync /usr/local/bin/kafkasync
# By number, so that Kubernetes sees that it is not root.
USER 10001:10001
# Where kafkasync.yaml is mounted: every command finds it without -c, also `docker exec ... kafkasync status`.
WORKDIR /etc/kafkasync
# data_dir of the file. Any user may create a directory in it, for `docker run --user`; the node makes its own private.
# A relative data_dir goes there too if the working directory is read-only.
ENV KAFKASYNC_VOLUME=/var/lib/kafkasync
VOLUME ["/var/lib/kafkasync"]
# Raft, and the status page.
EXPOSE 7400 7480
# That the node answers. Whether it has caught up is said by /readyz. `kafkasync stores` listens on no port: it is healthy while it runs.
HEALTHCHECK --interval=10s --timeout=5s --start-period=15s \
    CMD ["sh", "-c", "grep -qzx stores /proc/1/cmdline || kafkasync status --address 127.0.0.1:7480"]
# Not through a shell, which would keep SIGTERM to itself.
ENTRYPOINT ["kafkasync"]
CMD ["run"]
