# shellcheck shell=bash
# The release tier, sourced by .ci/run: every test at its full size with new seeds, and the artifacts. Parts can be run separately, as
# in `.ci/run release_memory`; only the last needs another one. It needs root and the tools listed in docs/developing.md.

check_release() {
    local part
    for part in readme models simulators servers clusters power_cuts memory twins tools overload upgrades artifacts platforms; do
        run_step "release_$part"
    done
}

forbid_skips() { # pattern
    local allowed
    allowed=$(grep -vE "$1" "$REEVE_ALLOWED_SKIPS")
    REEVE_ALLOWED_SKIPS=$PWD/target/allowed-skips
    echo "$allowed" >"$REEVE_ALLOWED_SKIPS"
}

prepare_release_tests() {
    check_host
    build_oracle
    build_tests
    export REEVE_TIER=release
    forbid_skips 'REEVE_TIER|was stalled'
}

# For loads that a development build cannot keep up with.
use_packaged_server() {
    [ -n "${REEVE_BIN:-}" ] || REEVE_BIN=$(deploy/release/compile "$(dpkg --print-architecture)")/reeve
    export REEVE_BIN
}

# The other tiers run the same tests, but with other sizes and seeds.
release_readme() {
    env -u REEVE_TIER -u REEVE_SEED -u REEVE_ALLOWED_SKIPS cargo test --workspace
    RUSTDOCFLAGS="--deny warnings --allow rustdoc::private-intra-doc-links" cargo doc --workspace --no-deps --locked
}

release_models() {
    prepare_release_tests
    test_models
}

release_simulators() {
    prepare_release_tests
    build_simulators
    test_simulators
}

release_servers() {
    prepare_release_tests
    run_group servers --skip twin::etcd::
    test_on_idle_host
    # On a busy machine, it would do too little work to get past its warm-up.
    run_program reeve-soak.soak
    REEVE_TIER=ci REEVE_IO=epoll run_program reeve-net.end_to_end bad_input::{bit_rot,corruption,disk_full,large,locked_memory,startup}:: \
        {conformance,crash,file_systems,flushes,historical_watch,quota,snapshots}::
}

release_clusters() {
    prepare_release_tests
    run_program reeve-net.cluster --skip twin:: --skip overload:: --skip power_loss::
    local delay
    for delay in 1 30; do
        # shellcheck disable=SC2154 # .ci/run sets it.
        REEVE_LATENCY_MS=$delay run_program reeve-net.cluster "${with_latency[@]}"
    done
}

release_power_cuts() {
    prepare_release_tests
    use_packaged_server
    run_program reeve-net.cluster power_loss::
    # Members on one host are too close for it to turn itself on.
    REEVE_FOLLOWER_COMMIT=always run_program reeve-net.cluster power_loss::a_cluster
}

release_memory() {
    prepare_release_tests
    use_packaged_server
    run_program reeve-net.memory
}

release_twins() {
    prepare_release_tests
    use_packaged_server
    run_program reeve-net.cluster twin::
}

# The twin runs of the tools with etcd and its gRPC proxy as the server, the console in both browsers, and the embedding recipe.
release_tools() {
    prepare_release_tests
    run_program reeve-ctl.recovery twin::etcd::
    check_console
    net/server/tests/clients/build embedded
    target/debug/embedded
}

release_overload() {
    prepare_release_tests
    use_packaged_server
    run_program reeve-net.cluster overload::
}

# Some tests need the server of an older release. Without it, they are skipped.
release_upgrades() {
    prepare_release_tests
    local commit
    for commit in 5540004e cf40ecef; do
        net/server/tests/cluster/released/build "$commit" reeve
    done
    forbid_skips '5540004e|cf40ecef'
    run_program reeve-net.cluster released:: origin::upgrade::
    run_program reeve-ctl.recovery released::
}

release_artifacts() {
    deploy/release/build
    deploy/release/test
    deploy/release/test-sbom amd64
    deploy/release/test-sbom arm64
}

# Needs the programs that release_artifacts has built.
release_platforms() {
    deploy/release/test-old-kernel target/x86_64-unknown-linux-gnu/packaged
    deploy/release/test-profiler arm64
    deploy/release/test-engine arm64
    deploy/release/test-cargo-install
}
