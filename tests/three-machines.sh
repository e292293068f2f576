#!/usr/bin/env bash
# Runs machine/three.sh on machines with Debian 12 and 13, with packages of this `thermidor`.
#
#   tests/three-machines.sh PROGRAM
set -euo pipefail
program=$(realpath "$1")
cd "$(dirname "$0")/.."
files=$PWD/target/machines
tests/packages.sh "$program" "$files/packages"
# The machines have an engine, nftables and restic already, for they have no internet. A bare one gets them with the package.
planned=$(apt-get install --simulate -o Dir::State::status=/dev/null --no-install-recommends "$files/packages/1.deb")
for needed in docker.io nftables restic; do
  grep -q "^Inst $needed " <<<"$planned" || { echo "apt would not install $needed"; exit 1; }
done
# The newest one is this program's.
# shellcheck disable=SC2016
"$program" lab-run -- sh -c 'docker save --output "$1" $(docker images --format "{{.Repository}}:{{.Tag}}" "*/mail" | head -1)' \
  sh "$files/mail.tar"
LIMIT=2600 scripts/machine three tests/machine/three.sh "$files/packages" "$files/mail.tar" | tee "$files/three.log"
