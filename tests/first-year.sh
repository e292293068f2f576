#!/usr/bin/env bash
# A household's first year, with a package of this `thermidor`. first_year/story.py has the six steps.
#
#   tests/first-year.sh PROGRAM            the whole year
#   tests/first-year.sh PROGRAM 4 5 6      resumes with the disks that were saved last before step 4, and with their package
#   tests/first-year.sh PROGRAM 1 4 5 6    a year with one machine
#   tests/first-year.sh PROGRAM shutdowns  no year, but ten shutdowns of the leader or a standby while a service writes
set -euo pipefail
program=$(realpath "$1")
shift
cd "$(dirname "$0")/.."
export PATH=$PATH:/usr/sbin:/sbin
folder=$PWD/target/machines/first-year
scripts/setup --demo qemu-img:qemu-utils ssh:openssh-client python3:python3
if [[ ${1:-1} = 1 || $1 = shutdowns ]]; then
  image=$(scripts/machine build)
  compose=$(scripts/program docker-compose)
  rm -rf "$folder"
  mkdir "$folder"
  # The saved disks build on this one, also after its recipe has changed.
  cp -rl "$image" "$folder/image"
  PROGRAM=$program OUTPUT=$folder/package scripts/package
  "$program" lab-run -- tests/machine/engine-disk.sh "$folder/engine" debian:trixie-slim
  scripts/machine media "$folder/media" tests/first_year/{boot.sh,blog} tests/machine/one-home.sh "$folder"/package/*.deb "$compose"
fi
[ "${1:-}" != shutdowns ] || exec unshare --net python3 -B -u tests/first_year/shutdowns.py "$folder"
exec unshare --net python3 -B -u tests/first_year/main.py "$folder" "$@"
