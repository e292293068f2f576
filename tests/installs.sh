#!/usr/bin/env bash
# The ways of installing that need a build of their own. PROFILE=dev builds faster.
#
#   tests/installs.sh cargo    `cargo install --git` of the last commit; that program then runs the demo in another folder
#   tests/installs.sh amd64    the package for amd64; it is unpacked in another folder, and runs the demo there
#   tests/installs.sh arm64    the package for arm64; its program then runs in an emulator
set -euo pipefail
cd "$(dirname "$0")/.."
export PATH="${CARGO_HOME:-$HOME/.cargo}/bin:$PATH:/usr/sbin:/sbin"
source=$PWD
elsewhere=$(mktemp -d)
trap 'rm -rf "$elsewhere"' EXIT

# The checkout is hidden, so that a path which the build has left in a program leads nowhere.
demo() { # program
  # shellcheck disable=SC2016
  unshare --mount sh -ec 'mount -t tmpfs -o ro none "$1"; exec "$2" demo' sh "$source" "$1"
}

by_cargo() {
  local build=${CARGO_TARGET_DIR:-$PWD/target/installed} commit
  commit=$(git rev-parse HEAD)
  cd "$elsewhere"
  git clone --quiet --bare "$source" thermidor.git
  # Cargo assumes that its checkouts never change, and would keep what it built of another commit.
  rm -rf "$build"/*/build/thermidor*
  cargo install --locked --git "file://$elsewhere/thermidor.git" --rev "$commit" --profile "${PROFILE:-release}" \
    --target-dir "$build" --root . thermidor thermidor-lab
  rm -rf thermidor.git
  bin/thermidor version 2>&1 | grep "${commit:0:8}"
  demo bin/thermidor
}

for_amd64() {
  OUTPUT=$elsewhere scripts/package amd64
  cd "$elsewhere"
  dpkg-deb --extract thermidor_*_amd64.deb .
  demo usr/bin/thermidor
}

for_arm64() {
  local folder=target/arm64-package libc
  rm -rf $folder
  OUTPUT=$folder scripts/package arm64
  [ "$(dpkg-deb --field $folder/*.deb Architecture)" = arm64 ]
  # Debian 12 has 2.36.
  libc=$(dpkg-deb --field $folder/*.deb Depends | grep -oP 'libc6 \(>= \K[\d.]+')
  [ "${PROFILE:-release}" != release ] || dpkg --compare-versions "$libc" le 2.36
  dpkg-deb --extract $folder/*.deb $folder/root
  scripts/arm64 qemu-aarch64-static $folder/root/usr/bin/thermidor schema | grep '"radiators"'
  scripts/arm64 qemu-aarch64-static $folder/root/usr/bin/thermidor version 2>&1 | grep "$(git rev-parse --short=8 HEAD)"
}

case ${1:-} in
  cargo) by_cargo ;;
  amd64) for_amd64 ;;
  arm64) for_arm64 ;;
  *) echo "usage: tests/installs.sh cargo|amd64|arm64" >&2; exit 2 ;;
esac
echo "test result: ok. 1 passed; 0 failed;"
