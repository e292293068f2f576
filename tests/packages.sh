#!/usr/bin/env bash
# Makes packages of one program for the tests of upgrades: 1.deb, 2.deb and 3.deb with the versions 1.0, 2.0 and 3.0, and
# broken.deb with the version 1.5, whose program fails at every start, and sick.deb with 1.7, whose daemon alone does.
# The program of a good package ends in its version.
#
#   tests/packages.sh PROGRAM FOLDER
set -euo pipefail
program=$(realpath "$1")
folder=$(realpath -m "$2")
cd "$(dirname "$0")/.."

has() { # file below /usr
  [ -s "$folder/root/usr/$1" ] || { echo "the package lacks /usr/$1" >&2; exit 1; }
}

rm -rf "$folder"
PROFILE=dev PROGRAM=$program OUTPUT=$folder scripts/package >&2
dpkg-deb --raw-extract "$folder"/thermidor_*.deb "$folder/root"
rm "$folder"/thermidor_*.deb

# What docs/reference/install.md says that the package contains.
for file in \
  lib/thermidor/thermidor \
  share/man/man1/thermidor{,-upgrade,-system-install}.1.gz \
  share/bash-completion/completions/thermidor \
  share/zsh/vendor-completions/_thermidor \
  share/fish/vendor_completions.d/thermidor.fish \
  lib/systemd/system/thermidor{,-guard,-ingress}.service; do
  has "$file"
done
grep -x /etc/needrestart/conf.d/thermidor.conf "$folder/root/DEBIAN/conffiles" >&2
for file in README.md docs/*/*.md examples/*.yaml examples/apps/guestbook/src/index.php; do has "share/doc/thermidor/$file"; done

build() { # name, version
  sed -i "s/^Version: .*/Version: $2/" "$folder/root/DEBIAN/control"
  dpkg-deb --root-owner-group -Znone --build "$folder/root" "$folder/$1.deb" >/dev/null
}
staged=$folder/root/usr/lib/thermidor/thermidor
for version in 1 2 3; do
  printf %s "$version.0" >>"$staged"
  build "$version" "$version.0"
done
install -D "$staged" "${staged%/*}/sound/thermidor"
# shellcheck disable=SC2016
printf '#!/bin/sh\n[ "$1" != run ] || exit 1\nexec /usr/lib/thermidor/sound/thermidor "$@"\n' >"$staged"
build sick 1.7
rm -r "${staged%/*}/sound"
cp /bin/false "$staged"
build broken 1.5
rm -r "$folder/root"
