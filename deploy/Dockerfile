# Image with the server and its tools. Build from the repository root: docker build --file deploy/Dockerfile --tag reeve .
FROM rust:1-bookworm AS build
WORKDIR /build
COPY . .
RUN cargo build --release --locked --bin reeve --bin reeveutl --bin reevectl && strip --strip-debug target/release/reeve target/release/reeveutl target/release/reevectl

FROM debian:bookworm-slim
COPY --from=build /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/
COPY --from=build /build/target/release/reeve /build/target/release/reeveutl /build/target/release/reevectl /build/deploy/image/reeve-start /usr/local/bin/
# Manifests and scripts written for etcd's image call these names.
RUN ln -s reeve /usr/local/bin/etcd && ln -s reevectl /usr/local/bin/etcdctl && ln -s reeveutl /usr/local/bin/etcdutl
# The default user is root, as in etcd's image: kubeadm's manifest names no user and mounts a directory that only root can read.
# Any other user, such as `--user reeve`, can create its data directory in the volume.
RUN useradd --system --home-dir /var/lib/reeve reeve && install -d -m 1777 /var/lib/reeve
VOLUME /var/lib/reeve
EXPOSE 2379 2380
CMD ["reeve-start"]
