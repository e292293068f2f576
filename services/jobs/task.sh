#!/.thermidor/busybox sh
# shellcheck shell=dash
# One task: unpacks its inputs to in/, runs the job's command, and packs out/. It prints the end of what the command has
# printed. Work Queue sees one archive for each input and one for the result, so names of files never reach it.
set -o pipefail
tool() { /.thermidor/busybox "$@"; }
export TASK="$2" HOME="$PWD/home" TMPDIR="$PWD/tmp"
echo "begin $1" >&3

work() {
  tool mkdir in out home tmp || return
  for archive in shared.tar own.tar; do
    [ ! -e "$archive" ] || tool tar -xof "$archive" -C in || return
  done
  # What the command leaves running would keep its output open.
  /.thermidor/busybox setsid /.thermidor/busybox sh /.thermidor/command </dev/null 3>&- &
  wait $!
  code=$?
  kill -9 -$! 2>/dev/null
  [ "$code" = 0 ] || return "$code"
  tool chmod -R u+rX out
  tool tar -chf result.tar -C out . || { echo "thermidor: the command has succeeded, but out/ can't be packed"; return 1; }
}

said=$(work 2>&1 | tool tail -c 65536)
code=$?
if [ "$code" != 0 ] && [ "$(tool stat -f -c %a .)" -lt 256 ]; then
  said="$said
thermidor: the task's disk is full: raise --disk"
fi
# Work Queue writes the output to the same disk.
tool chmod -R u+rwx in out home tmp 2>/dev/null
tool rm -rf in out home tmp
[ "$code" = 0 ] || : >result.tar
[ -z "$said" ] || printf '%s\n' "$said"
echo "end $1" >&3
exit "$code"
