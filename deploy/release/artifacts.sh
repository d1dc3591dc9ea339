# The names, versions and programs of the release artifacts. The release scripts source this file after host.sh.
# shellcheck shell=bash disable=SC2034

# These are also installed under etcd's names.
ETCD_PROGRAMS=(reeve reevectl reeveutl)
PROGRAMS=("${ETCD_PROGRAMS[@]}" reeve-bench)
VERSION=$(sed -n '/^\[workspace.package\]/,/^$/s/^version = "\(.*\)"/\1/p' Cargo.toml)
# dpkg and RPM sort a pre-release before its release only if it is marked with a tilde.
PACKAGE_VERSION=${VERSION//-/\~}
DIST=$TARGET_DIR/dist/$VERSION

ETCD_VERSION=$(sed -n 's/^pub const ETCD_VERSION: &str = "\(.*\)";/\1/p' net/server/src/config/mod.rs)
[ -n "$ETCD_VERSION" ] || fail "cannot find ETCD_VERSION in net/server/src/config/mod.rs"
# kubeadm parses the tag as etcd's version, so the tag begins with the etcd version that the server reports.
IMAGE=reeve:$ETCD_VERSION-reeve.$VERSION
IMAGE_ARCHIVE=$DIST/reeve-$VERSION-image.oci.tar

# Installs the binaries, with symbolic links that have etcd's names. CPU profiles need the symbol table, so only the debug
# information is stripped.
install_programs() { # architecture, source directory, destination directory
    local program
    mkdir -p "$3"
    for program in "${PROGRAMS[@]}"; do
        # A server image does not need the load generator.
        [ "$program" != reeve-bench ] || [ -e "$2/$program" ] || continue
        [[ $(readelf --program-headers "$2/$program") != *INTERP* ]] ||
            fail "$2/$program is dynamically linked; build it with deploy/release/compile"
        "$(cpu_of "$1")-linux-gnu-strip" --strip-debug -o "$3/$program" "$2/$program"
        chmod 755 "$3/$program"
    done
    for program in "${ETCD_PROGRAMS[@]}"; do
        ln -s "$program" "$3/${program/reeve/etcd}"
    done
}
