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
"$program" lab-run -- tests/machine/engine-disk.sh "$files/engine-disk"
DISK=$files/engine-disk LIMIT=2600 scripts/machine three tests/machine/three.sh "$files/packages" | tee "$files/three.log"
