# All checks are in .ci/run. This workflow passes actionlint, but has not run on a hosted service.
name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

jobs:
  checks:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    # The tests compare Reeve with Debian 12's etcd 3.4, and need root, FUSE, loop devices and namespaces.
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
      - run: apt-get update && apt-get install --yes python3-venv && git config --global --add safe.directory "$PWD"
      - run: .ci/run
