#!/usr/bin/env bash
# A household's first year, which begins with version 0.2.0 and goes on with a package of this `thermidor`.
# first_year/story.py lists the steps.
#
#   tests/first-year.sh PROGRAM            the whole year
#   tests/first-year.sh PROGRAM 4 [LAST]   resumes with the disks that were saved before step 4, and what is installed there
#   tests/first-year.sh PROGRAM shutdowns  no year, but ten shutdowns of the leader or a standby while a service writes
set -euo pipefail
program=$(realpath "$1")
shift
cd "$(dirname "$0")/.."
export PATH=$PATH:/usr/sbin:/sbin
folder=$PWD/target/machines/first-year
scripts/setup --demo qemu-img:qemu-utils ssh:openssh-client python3:python3 busybox:busybox-static sqlite3:sqlite3
# The test's network reaches no mirror.
for server in docker-registry rest-server; do scripts/program $server >/dev/null; done
compose=$(scripts/program docker-compose)

if [[ ${1:-1} = 1 || $1 = shutdowns ]]; then
  image=$(scripts/machine build)
  rm -rf "$folder"
  mkdir -p "$folder/released"
  # The saved disks build on this copy, which has room for a volume of the default size.
  cp -r --sparse=always "$image" "$folder/image"
  RESIZE2FS_FORCE_ITABLE_INIT=1 resize2fs "$folder/image/disk" 40G
  if [ "${1:-}" != shutdowns ]; then
    released=$(PROFILE=release scripts/released --program 0377839c)
    cp "${released%/*}"/*.deb "$folder/released/"
    "$released" lab-run -- docker save thermidor/mail >"$folder/released.tar"
  fi
  "$program" lab-run -- tests/machine/engine-disk.sh "$folder/engine" ${released:+"$folder/released.tar"}
fi
PROGRAM=$program OUTPUT=$folder/package scripts/package
scripts/machine media "$folder/media" tests/first_year/{boot.sh,blog_project} tests/machine/one-home.sh \
  "$folder"/{package,released} "$compose"

[ "${1:-}" != shutdowns ] || exec unshare --net python3 -B -u tests/first_year/shutdowns.py "$folder"
exec unshare --net python3 -B -u tests/first_year/main.py "$folder" "$@"
