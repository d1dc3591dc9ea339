# Runs the release tier, also daily, because it has tests that CI leaves out. It builds and tests the artifacts, and publishes nothing.
# This workflow passes actionlint, but has not run on a hosted service.
name: Release

on:
  push:
    tags: ["v*"]
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  check:
    strategy:
      fail-fast: false
      matrix:
        parts:
          - release_readme release_models release_simulators
          - release_servers
          - release_clusters
          - release_tools release_upgrades
          # These share the profile-guided server, which is different in every build.
          - release_power_cuts release_memory release_twins release_overload release_artifacts release_platforms
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    container:
      image: rust:1.95-bookworm
      # Only the host's root cgroup can enable the I/O controller, and /tmp must be on a block device instead of overlayfs.
      options: --privileged --cgroupns=host --volume /dev:/dev --volume /tmp
    steps:
      - uses: actions/checkout@v5
        with:
          # The tests build earlier releases from the history.
          fetch-depth: 0
          persist-credentials: false
      - uses: actions/setup-go@v6
        with:
          go-version-file: perf/etcd/go.mod
          cache: false
      - uses: actions/setup-node@v5
        with:
          node-version: 20
      - run: |
          apt-get update
          apt-get install --yes buildah dnsmasq-base gcc-aarch64-linux-gnu iproute2 mmdebstrap podman python3-venv qemu-user-static rpm runc skopeo
          apt-get install --yes qemu-system-x86
          GOBIN=/usr/local/bin GOTOOLCHAIN=auto go install github.com/anchore/syft/cmd/syft@v1.44.0
          rustup target add aarch64-unknown-linux-gnu
          rustup component add llvm-tools
          git config --global --add safe.directory "$PWD"
      - run: .ci/run ${{ matrix.parts }}
      - uses: actions/upload-artifact@v4
        if: contains(matrix.parts, 'release_artifacts')
        with:
          name: dist
          path: target/dist
