#!/usr/bin/env bash
# The ways of installing that need a build of their own. PROFILE=dev builds faster.
#
#   tests/installs.sh cargo    `cargo install --git` of the last commit; that program then runs the demo in another folder
#   tests/installs.sh arm64    the package for arm64; its program then runs in an emulator
set -euo pipefail
cd "$(dirname "$0")/.."
export PATH="${CARGO_HOME:-$HOME/.cargo}/bin:$PATH:/usr/sbin:/sbin"

by_cargo() {
  local source=$PWD build=${CARGO_TARGET_DIR:-$PWD/target/installed} commit
  commit=$(git rev-parse HEAD)
  elsewhere=$(mktemp -d)
  trap 'rm -rf "$elsewhere"' EXIT
  cd "$elsewhere"
  git clone --quiet --bare "$source" thermidor.git
  cargo install --locked --git "file://$elsewhere/thermidor.git" --rev "$commit" --profile "${PROFILE:-release}" \
    --target-dir "$build" --root . thermidor thermidor-lab
  rm -rf thermidor.git
  bin/thermidor demo
}

for_arm64() {
  local folder=target/arm64-package
  rm -rf $folder
  OUTPUT=$folder scripts/package arm64
  [ "$(dpkg-deb --field $folder/*.deb Architecture)" = arm64 ]
  [ "${PROFILE:-release}" != release ] || dpkg-deb --field $folder/*.deb Depends | grep -F 'libc6 (>= 2.36)'
  dpkg-deb --extract $folder/*.deb $folder/root
  scripts/arm64 qemu-aarch64-static $folder/root/usr/bin/thermidor schema | grep '"radiators"'
  scripts/arm64 qemu-aarch64-static $folder/root/usr/bin/thermidor version | grep "$(git rev-parse --short=8 HEAD)"
}

case ${1:-} in
  cargo) by_cargo ;;
  arm64) for_arm64 ;;
  *) echo "usage: tests/installs.sh cargo|arm64" >&2; exit 2 ;;
esac
echo "test result: ok. 1 passed; 0 failed;"
