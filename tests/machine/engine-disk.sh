#!/bin/bash
# Makes a disk for /var/lib/docker that has the mail image. An emulated machine would need a quarter of an hour to load it.
#
#   thermidor lab-run -- tests/machine/engine-disk.sh FILE [ARCHIVE_OF_IMAGES...]
set -euo pipefail
store=$1.store run=/run/second-engine
rm -rf "$1" "$store"
mkdir $run
echo '{}' >$run/daemon.json
dockerd --config-file $run/daemon.json --data-root "$store" --exec-root $run --pidfile $run/pid --host unix://$run/socket \
  --storage-driver overlay2 --bridge none --iptables=false --log-level error &
until docker --host unix://$run/socket version >/dev/null 2>&1; do
  kill -0 $!
  sleep 1
done
# This saves all its tags. The newest image need not be this program's: the tests of upgrades build those of releases.
docker save thermidor/mail | docker --host unix://$run/socket load
for archive in "${@:2}"; do docker --host unix://$run/socket load --input "$archive"; done
kill $!
wait
find "$store" -mindepth 1 -maxdepth 1 ! -name image ! -name overlay2 -exec rm -r {} +
truncate -s 8G "$1"
mke2fs -q -t ext4 -d "$store" "$1"
rm -r "$store"
