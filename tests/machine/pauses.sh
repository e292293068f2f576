#!/bin/bash
# The only voter's daemon dies, so nobody renews the lease: the service is frozen, and goes on as the same process. Then the
# machine is shut down during such a pause. `scripts/machine run` starts this again after the restart.
# shellcheck source=tests/machine/one-home.sh
. /media/one-home.sh

mount=/var/lib/thermidor/volumes/notes/mnt

first_process() { docker inspect --format '{{.State.Pid}}' "$(container)"; }
epoch() { thermidor status -o json | jq '.services[0].epoch'; }

keep_the_daemon_down() {
  mkdir -p /run/systemd/system/thermidor.service.d
  printf '[Service]\nRestart=no\n' >/run/systemd/system/thermidor.service.d/down.conf
  systemctl daemon-reload
  is_whole
}

# Returns once the service is frozen, and an fsync has begun that has to wait. That creates /tmp/synced when it succeeds.
pause_with_an_fsync() {
  local group
  group=$(echo /sys/fs/cgroup/system.slice/*/"docker-$(container).scope")
  kill -9 "$(main_process thermidor)"
  soon grep -x 'frozen 1' "$group/cgroup.events"
  # The guard freezes a little before the lease runs out.
  sleep 3
  rm -f /tmp/synced
  { dd if=/dev/zero of=$mount/held bs=4k count=1 conv=fsync && touch /tmp/synced; } >/dev/null 2>&1 4>&- &
}

goes_on_after() { # seconds
  local process epoch
  process=$(first_process)
  epoch=$(epoch)
  exec 4<>/dev/tcp/10.0.2.15/7000
  pause_with_an_fsync
  echo "sent during a pause of $1 s" >&4
  sleep "$1"
  [ ! -e /tmp/synced ]

  systemctl start thermidor
  timeout "$patience" cat <&4 | grep -x "sent during a pause of $1 s"
  soon test -e /tmp/synced
  is_whole
  [ "$(first_process)" = "$process" ]
  [ "$(epoch)" = "$epoch" ]
}

is_in_the_events() { thermidor events | grep 'notes was paused on salon'; }

ping_it() {
  local answer
  exec 3<>/dev/tcp/10.0.2.15/7000 || return 1
  echo ping >&3
  read -r -t 60 answer <&3
  exec 3>&-
  [ "${answer:-}" = pong ]
}

# This kernel's syncfs goes on succeeding after such an error.
no_reply_after_an_error() {
  docker exec "$(container)" sh -c 'busybox printf "#!/bin/sh\nread -r line && echo pong\n" >/bin/save'
  soon ping_it
  echo test >"/sys/fs/ext4/$(basename "$(findmnt -no SOURCE $mount | head -1)")/trigger_fs_error"
  ! ping_it || return 1
  journalctl --boot --no-pager --unit thermidor-ingress | grep "can't write the volume back"
}

case "$(cat state 2>/dev/null)" in
  "")
    start_the_home
    test_that the_daemon_is_not_restarted_from_now_on keep_the_daemon_down
    for seconds in 3 40 180; do
      test_that "a_service_goes_on_after_a_pause_of_${seconds}_s" goes_on_after $seconds
    done
    test_that a_pause_is_in_the_events soon is_in_the_events
    test_that a_pause_begins_before_the_reboot pause_with_an_fsync
    result
    echo rebooted >state
    systemctl reboot
    sleep infinity
    ;;
  rebooted)
    test_that nothing_hung_at_a_reboot_during_a_pause nothing_hung
    test_that the_home_returns_after_that_reboot is_whole
    test_that no_reply_leaves_after_an_error_of_the_file_system no_reply_after_an_error
    result
    [ ! -e failed ]
    ;;
esac
