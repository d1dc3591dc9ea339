# Image with the server and its tools. Build from the repository root: docker build --file deploy/Dockerfile --tag reeve .
FROM rust:1-bookworm AS build
WORKDIR /build
COPY . .
RUN cargo build --release --locked --bin reeve --bin reeveutl --bin reevectl

FROM debian:bookworm-slim
RUN useradd --system --home-dir /var/lib/reeve --create-home reeve
COPY --from=build /build/target/release/reeve /build/target/release/reeveutl /build/target/release/reevectl /usr/local/bin/
# Existing scripts can keep calling etcdctl and etcdutl.
RUN ln -s reevectl /usr/local/bin/etcdctl && ln -s reeveutl /usr/local/bin/etcdutl
USER reeve
VOLUME /var/lib/reeve
EXPOSE 2379 2380
CMD ["reeve", "--data-dir=/var/lib/reeve/data", "--listen-client-urls=http://0.0.0.0:2379", "--advertise-client-urls=http://127.0.0.1:2379"]
