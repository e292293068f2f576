#!/usr/bin/env bash
# Makes packages of one program for the tests of upgrades: 1.deb, 2.deb and 3.deb with the versions 1.0, 2.0 and 3.0, and
# broken.deb with the version 1.5, whose program fails at every start.
#
#   tests/packages.sh PROGRAM FOLDER
set -euo pipefail
program=$(realpath "$1")
folder=$(realpath -m "$2")
cd "$(dirname "$0")/.."
rm -rf "$folder"
PROFILE=dev PROGRAM=$program OUTPUT=$folder scripts/package >&2
dpkg-deb --raw-extract "$folder"/thermidor_*.deb "$folder/root"
rm "$folder"/thermidor_*.deb

build() { # name, version
  sed -i "s/^Version: .*/Version: $2/" "$folder/root/DEBIAN/control"
  dpkg-deb --root-owner-group -Znone --build "$folder/root" "$folder/$1.deb" >/dev/null
}
for version in 1 2 3; do build "$version" "$version.0"; done
cp /bin/false "$folder/root/usr/bin/thermidor"
build broken 1.5
rm -r "$folder/root"
