# The build host's tools, emulators and APT sources. The release scripts source this file from the repository root.
# shellcheck shell=bash

shopt -s inherit_errexit
umask 022

TARGET_DIR=$(realpath -m "${CARGO_TARGET_DIR:-target}")

fail() {
    echo "${0##*/}: $*" >&2
    exit 1
}

require() { # programs...
    local tool
    for tool; do
        command -v "$tool" >/dev/null || fail "$tool is not installed; see docs/operating/install.md"
    done
}

# Translates a Debian and OCI architecture name to the CPU name that compilers, QEMU and RPM use.
cpu_of() { # architecture
    case $1 in
        amd64) echo x86_64 ;;
        arm64) echo aarch64 ;;
        *) fail "unknown architecture \"$1\": must be amd64 or arm64" ;;
    esac
}

# Prints the path of the emulator for an architecture, or nothing if the architecture is the host's.
emulator_for() { # architecture
    local cpu
    cpu=$(cpu_of "$1")
    [ "$cpu" != "$(uname -m)" ] || return 0
    require "qemu-$cpu-static"
    command -v "qemu-$cpu-static"
}

# Downloads packages from the host's APT sources without changing the host's APT state.
download_debs() { # architecture, destination directory, packages...
    local state=$TARGET_DIR/release-apt/$1
    local apt=(apt-get -qq -o "APT::Architecture=$1" -o "APT::Architectures=$1" -o "APT::Sandbox::User=$(id -un)"
        -o "Dir::State=$state" -o "Dir::State::status=/dev/null" -o "Dir::Cache=$state")
    mkdir -p "$state/lists/partial" "$2"
    "${apt[@]}" update
    (cd "$2" && "${apt[@]}" download "${@:3}")
}
