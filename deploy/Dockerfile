# The image. To build it from source, in the repository root: docker build --file deploy/Dockerfile --tag reeve .
# deploy/release/build runs the same two scripts on the host and passes their result in place of the stage "root".
FROM rust:1-bookworm AS build
# --build-arg COMPILE_FLAGS=--no-profile builds the server once instead of twice, without a profile.
ARG COMPILE_FLAGS=
RUN [ "$COMPILE_FLAGS" = --no-profile ] || rustup component add llvm-tools
WORKDIR /build
COPY . .
RUN arch=$(dpkg --print-architecture) && binaries=$(deploy/release/compile $COMPILE_FLAGS "$arch") && deploy/release/image-root "$arch" "$binaries" /image

FROM scratch AS root
COPY --from=build /image/ /

FROM scratch
COPY --from=root / /
LABEL org.opencontainers.image.title=Reeve org.opencontainers.image.licenses="Apache-2.0 AND CDDL-1.0"
ENV PATH=/usr/local/bin:/usr/bin
# The user and working directory are those of etcd's image. kubeadm's manifest names no user and mounts a directory that only root
# can read, and `etcd` without --data-dir keeps its data in the working directory, if a volume is mounted there.
WORKDIR /var/lib/etcd
# etcd's older images work in /, where their users mount a relative data directory.
ENV REEVE_FALLBACK_WORKDIR=/
# Data that would be lost with the container goes to the volume, whatever the command is.
ENV REEVE_IMAGE_ROOT=/
VOLUME /var/lib/reeve
EXPOSE 2379 2380
CMD ["reeve-start"]
