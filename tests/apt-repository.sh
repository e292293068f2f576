#!/usr/bin/env bash
# Makes an apt repository of tiny packages and installs from it as docs/reference/install.md says, in folders of its own: no
# system is changed.
set -euo pipefail
cd "$(dirname "$0")/.."
source=$PWD
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
export XDG_DATA_HOME=$dir/data
unset KEY
fail() { echo "$1"; cat "$dir/said" 2>/dev/null; exit 1; }

# The script finds packages beside itself, and leaves the repository there.
mkdir -p "$dir/tree/target/package" "$dir/tree/scripts"
cp "$source/scripts/apt-repository" "$dir/tree/scripts/"
repository=$dir/tree/target/apt
for architecture in amd64 arm64; do
  root=$dir/$architecture
  mkdir -p "$root/DEBIAN" "$root/usr/share/thermidor"
  echo "$architecture" >"$root/usr/share/thermidor/architecture"
  printf '%s\n' "Package: thermidor" "Version: 1+20270101.abc" "Architecture: $architecture" "Section: admin" \
    "Priority: optional" "Maintainer: a test <test@localhost>" "Description: a test" >"$root/DEBIAN/control"
  dpkg-deb --root-owner-group --build "$root" "$dir/tree/target/package/thermidor_$architecture.deb" >/dev/null
done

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

publish() { "$dir/tree/scripts/apt-repository" >"$dir/said" 2>&1 || fail "the repository can't be made"; }

publish
cp "$repository/thermidor.gpg" "$keyring"
for architecture in amd64 arm64; do
  apt "$architecture" update || fail "apt refuses the repository"
  (cd "$dir" && apt "$architecture" download thermidor) || fail "there is no package for $architecture"
  dpkg-deb --fsys-tarfile "$dir"/thermidor_*_"$architecture.deb" |
    tar -xO ./usr/share/thermidor/architecture | grep -qx "$architecture" || fail "that is not the one for $architecture"
done

publish
apt amd64 update || fail "the next version has another key"

export GNUPGHOME=$dir/gpg
mkdir -m 700 "$GNUPGHOME"
gpg --batch --quiet --passphrase "" --quick-generate-key somebody@localhost ed25519 sign never 2>"$dir/said"
KEY=somebody@localhost publish
gpgconf --kill all
if apt amd64 update; then fail "apt accepts a key that nobody trusts"; fi
grep -qE 'NO_PUBKEY|Missing key' "$dir/said" || fail "apt refuses it for another reason"
cp "$repository/thermidor.gpg" "$keyring"
apt amd64 update || fail "a key of one's own does not count"
