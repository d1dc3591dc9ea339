# Which of the workspace's crates a release contains. The release scripts source this file.
# shellcheck shell=bash

unpublished() { # source directory
    cargo metadata --no-deps --format-version=1 --manifest-path "$1/Cargo.toml" |
        python3 -c 'import json, sys; print(*(crate["name"] for crate in json.load(sys.stdin)["packages"] if crate["publish"] == []))'
}
