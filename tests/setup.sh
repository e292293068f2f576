#!/usr/bin/env bash
# The set-up does no harm to a person's machine. It runs on a copy of this one: overlays in a mount namespace.
# shellcheck disable=SC2016
set -euo pipefail
cd "$(dirname "$0")/.."
export PATH=$PATH:/usr/sbin:/sbin
if [ $# -eq 0 ]; then
  dir=$(mktemp -d)
  trap 'rmdir "$dir"' EXIT
  unshare --mount "$0" "$dir"
  exit
fi
dir=$1
mount -t tmpfs tmpfs "$dir"
for folder in etc usr var; do
  mkdir "$dir/$folder" "$dir/$folder.work"
  mount -t overlay -o "lowerdir=/$folder,upperdir=$dir/$folder,workdir=$dir/$folder.work" overlay "/$folder"
done
fail() { echo "$1" >&2; exit 1; }

refuses() { # words, command...
  local said
  if said=$("${@:2}" 2>&1) || [[ $said != *"$1"* || $said = *installing* ]]; then fail "instead of \`$1\` it said: $said"; fi
}
mkdir -p "$dir/old/bin"
printf '#!/bin/sh\necho "cargo 1.85.0 (d73d2caf9 2024-12-31)"\n' >"$dir/old/bin/cargo"
chmod +x "$dir/old/bin/cargo"
refuses "found 1.85.0" env CARGO_HOME="$dir/old" scripts/setup --demo tinyproxy:tinyproxy
mkdir -p "$dir/copy/scripts"
cp scripts/setup "$dir/copy/scripts/"
refuses "as root" setpriv --reuid 65534 env HOME=/ "$dir/copy/scripts/setup" --demo

# Under sudo, the caller's rustup is found.
mkdir -p "$dir/caller/.rustup"
mv "$dir/old" "$dir/caller/.cargo"
echo "caller:x:4711:4711::$dir/caller:/bin/sh" >>/etc/passwd
refuses "found 1.85.0" env -u CARGO_HOME -u RUSTUP_HOME HOME="$dir/root" SUDO_USER=caller make demo

enabled() { find /etc/systemd /etc/rc?.d -type l \( -path '*.wants/*' -o -name 'S*' \) | sort; }
! command -v tinyproxy >/dev/null || apt-get purge --yes tinyproxy tinyproxy-bin
before=$(enabled)
scripts/setup --only tinyproxy:tinyproxy | grep 'stay disabled:.* tinyproxy.service'
[ "$(enabled)" = "$before" ] || fail "a server is enabled: $(enabled | comm -13 <(echo "$before") -)"

# The person's Docker has its bridge and its containerd.
mount -t tmpfs tmpfs /run
mkdir "$dir/cache" "$dir/run"
tar -C /bin -cf "$dir/cache/base-trixie.tar" true
unshare --net bash -euc '
  ip link add docker0 type bridge
  containerd --root "$0/own" >/dev/null 2>&1 &
  trap "kill $!; wait" EXIT
  until ctr version >/dev/null 2>&1; do kill -0 $! && sleep 0.1; done
  unshare --mount lab/images/build.sh "$0/cache" "$0/run" /thermidor-setup-test || { cat "$0/cache/builder.log"; exit 1; }
  ip link show docker0
  [ -z "$(ctr namespaces list --quiet)" ]
' "$dir" || fail "the image builder has failed, or has touched the machine's own Docker"
grep -q debian:trixie-slim "$dir/cache/store/image/overlay2/repositories.json"
