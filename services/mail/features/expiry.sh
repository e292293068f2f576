# shellcheck shell=bash disable=SC2154
# Deletes what has been in Junk or Trash for long. The daemon's file `expiry` has lines of FOLDER DAYS.

expiry_follow() {
  if [ -e "$fresh/expiry" ]; then
    # Setting the clock does not shorten a sleep.
    keep_running expiry sh -c 'while sleep 300; do nice /usr/share/thermidor/features/expiry/advance 300; done'
  else
    end_running expiry
  fi
}
