#!/usr/bin/env bash
# Runs `make dist` with tiny packages, and installs from its repository as docs/reference/install.md says, in folders of its
# own: no system is changed.
set -euo pipefail
cd "$(dirname "$0")/.."
source=$PWD
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
export XDG_DATA_HOME=$dir/data
unset KEY MAKEFLAGS
fail() { echo "$1"; cat "$dir/said" 2>/dev/null; exit 1; }

# The scripts work in the tree that they are in. A stand-in packs a file instead of the program.
mkdir -p "$dir/tree/scripts"
cp "$source/Makefile" "$dir/tree/"
cp "$source/scripts/apt-repository" "$dir/tree/scripts/"
ln -s /bin/true "$dir/tree/scripts/setup"
cat >"$dir/tree/scripts/package" <<'END'
#!/bin/sh -eu
[ "$PROFILE" = release ]
mkdir -p "$1/DEBIAN" "$1/usr/share/thermidor" target/package
echo "$1" >"$1/usr/share/thermidor/architecture"
printf '%s\n' "Package: thermidor" "Version: $VERSION" "Architecture: $1" "Section: admin" \
  "Priority: optional" "Maintainer: a test <test@localhost>" "Description: a test" >"$1/DEBIAN/control"
rm -f target/package/*_"$1.deb"
dpkg-deb --root-owner-group --build "$1" target/package
END
chmod +x "$dir/tree/scripts/package"
dist=$dir/tree/target/dist
repository=$dist/apt

# apt on a machine where nothing is installed but this source and its key.
mkdir -p "$dir"/machine/{etc/apt/{apt.conf.d,preferences.d,sources.list.d,keyrings},var/lib/{dpkg,apt/lists/partial}} \
  "$dir/machine/var/cache/apt/archives/partial"
touch "$dir/machine/var/lib/dpkg/status"
keyring=$dir/machine/etc/apt/keyrings/thermidor.gpg
echo "deb [signed-by=$keyring] file:$repository stable main" >"$dir/machine/etc/apt/sources.list.d/thermidor.list"
cat >"$dir/apt.conf" <<END
Dir "$dir/machine";
Dir::State::status "$dir/machine/var/lib/dpkg/status";
APT::Sandbox::User "root";
APT::Update::Error-Mode "any";
END
apt() { # architecture, arguments of apt-get...
  APT_CONFIG=$dir/apt.conf apt-get -o "APT::Architecture=$1" -o "APT::Architectures::=$1" "${@:2}" >"$dir/said" 2>&1
}

publish() { # version, arguments of make...
  VERSION=$1 PROFILE=dev make -C "$dir/tree" dist "${@:2}" >"$dir/said" 2>&1 || fail "make dist has failed"
  [ "$(cd "$dist" && LC_ALL=C sha256sum --check SHA256SUMS)" = "$(printf '%s: OK\n' "thermidor_$1"_{amd64,arm64}.deb)" ] ||
    fail "the checksums are not those of this version's two packages"
}

publish 1+20270101.abc
cp "$repository/thermidor.gpg" "$keyring"
for architecture in amd64 arm64; do
  apt "$architecture" update || fail "apt refuses the repository"
  (cd "$dir" && apt "$architecture" download thermidor) || fail "there is no package for $architecture"
  dpkg-deb --fsys-tarfile "$dir"/thermidor_*_"$architecture.deb" |
    tar -xO ./usr/share/thermidor/architecture | grep -qx "$architecture" || fail "that is not the one for $architecture"
done

publish 2
apt amd64 update || fail "the next version has another key"

export GNUPGHOME=$dir/gpg
mkdir -m 700 "$GNUPGHOME"
gpg --batch --quiet --passphrase "" --quick-generate-key somebody@localhost ed25519 sign never 2>"$dir/said"
publish 3 KEY=somebody@localhost
gpgconf --kill all
if apt amd64 update; then fail "apt accepts a key that nobody trusts"; fi
grep -qE 'NO_PUBKEY|Missing key' "$dir/said" || fail "apt refuses it for another reason"
cp "$repository/thermidor.gpg" "$keyring"
apt amd64 update || fail "a key of one's own does not count"
