#!/usr/bin/env bash
# Builds container images without an image registry, in CACHE/store: debootstrap makes the Debian bases, and an engine of
# this script's own builds the others on it. The caller holds the lock CACHE/building, and provides a mount namespace.
#
#   build.sh CACHE RUN GROUP [TAG CONTEXT]...
#
# RUN is an empty folder for the engine's socket, and GROUP the control group for its containers. A context is a folder,
# a tar archive or a Dockerfile.
set -euo pipefail
cache=$1 run=$2 group=$3
shift 3
export DOCKER_HOST=unix://$run/docker.sock DOCKER_BUILDKIT=0

# As in the published image, packages are installed without fsync, manuals and translations.
make_base() { # suite archive
  local tree=$cache/base.part folder
  rm -rf "$tree"
  debootstrap --variant=minbase --include=ca-certificates "$1" "$tree"
  for folder in var/cache/apt/archives var/lib/apt/lists usr/share/doc usr/share/locale; do
    find "$tree/$folder" -mindepth 1 -delete
  done
  {
    echo force-unsafe-io
    printf 'path-exclude /usr/share/%s/*\n' doc info locale man
  } >"$tree/etc/dpkg/dpkg.cfg.d/slim"
  echo 'Acquire::Languages "none";' >"$tree/etc/apt/apt.conf.d/slim"
  tar -C "$tree" -cf "$cache/base.tar.part" .
  rm -rf "$tree"
  mv "$cache/base.tar.part" "$2"
}

# The machine's own Docker must notice nothing. So this engine has its own containerd, and its own network: in the
# machine's it would delete the bridge docker0.
mkdir -p /run/containerd
mount -t tmpfs tmpfs /run/containerd
printf 'version = 2\ndisabled_plugins = ["io.containerd.grpc.v1.cri", "io.containerd.internal.v1.opt"]\n' >"$run/containerd.toml"
containerd --config "$run/containerd.toml" --root "$run/containerd" >>"$cache/builder.log" 2>&1 &
runtime=$!
echo '{}' >"$run/daemon.json"
unshare --net dockerd --config-file "$run/daemon.json" --data-root "$cache/store" \
  --exec-root "$run/exec" --pidfile "$run/pid" --host "$DOCKER_HOST" --exec-opt native.cgroupdriver=cgroupfs \
  --cgroup-parent "$group" --containerd /run/containerd/containerd.sock --storage-driver overlay2 \
  --iptables=false --ip-masq=false --bridge=none >>"$cache/builder.log" 2>&1 &
engine=$!
# The store is complete only after a clean stop.
trap 'kill "$engine" && wait "$engine"; kill "$runtime" && wait "$runtime"' EXIT
SECONDS=0
until docker version >/dev/null 2>&1; do
  if [ "$SECONDS" -gt 120 ] || ! kill -0 "$engine"; then
    echo "the engine that builds images has not started: see $cache/builder.log" >&2
    exit 1
  fi
  sleep 0.1
done
# Each import is a new image, on which all layers would be built again.
have_base() { # suite archive
  [ -e "$2" ] || make_base "$1" "$2"
  docker image inspect "debian:$1-slim" >/dev/null 2>&1 || docker import "$2" "debian:$1-slim"
}
have_base trixie "$cache/base-trixie.tar"
# Builds need the machine's network. The engine's first container makes it create this file, which names the host's.
if [ "$#" -gt 0 ]; then
  docker run --rm --network=host debian:trixie-slim true
  [ ! -e "$run/exec/netns/default" ] || mount --bind "/proc/$$/ns/net" "$run/exec/netns/default"
fi
while [ "$#" -gt 0 ]; do
  if grep -rqa '^FROM debian:bookworm-slim' "$2"; then have_base bookworm "$cache/base.tar"; fi
  if [ -d "$2" ]; then
    docker build --network=host --force-rm --tag "$1" "$2"
  else
    docker build --network=host --force-rm --tag "$1" - <"$2"
  fi
  shift 2
done
