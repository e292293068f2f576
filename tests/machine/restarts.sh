#!/bin/bash
# A home on one real machine goes through upgrades, a reboot and power cuts, and is then removed.
# `scripts/machine run` starts this inside, and again from its beginning after each restart of the machine.
# shellcheck source=tests/machine/one-home.sh
. /media/one-home.sh

version() { dpkg-query --show --showformat='${Version}' thermidor; }

# The processes that run a program which was replaced.
outdated() {
  local pid
  for pid in $(pgrep -f '^[^ ]*thermidor (run|guard|ingress|volume-process)'); do
    case $(readlink "/proc/$pid/exe") in *' (deleted)') ps -o args= -p "$pid" ;; esac
  done
}

upgrade_to_a_broken_version() {
  local command
  thermidor upgrade /media/packages/broken.deb --timeout 100s </dev/null 2>upgrade.log &
  command=$!
  soon version_is 1.5
  # First the installer that stands by, which systemd restarts; then the one at work, for which it goes on.
  systemctl is-active thermidor-installer
  kill_unit thermidor-installer
  # The daemon's periodic check may have started a further one, which waits for the lock.
  pkill -9 -f '^/usr/bin/thermidor install-package'
  patience=600 soon grep 'it runs 1.0 again' /var/lib/thermidor/upgrade/log
  ! wait "$command" || return 1
  cat upgrade.log /var/lib/thermidor/upgrade/log
  grep 'it runs 1.0 again' upgrade.log
  [ "$(version)" = 1.0 ]
  soon installer_has_ended
  is_whole
}
installer_has_ended() { [ "$(systemctl show -P ActiveState thermidor-installer)" = inactive ]; }

broken_version_is_on_trial() {
  setsid thermidor upgrade /media/packages/broken.deb --timeout 100s </dev/null >/dev/null 2>&1 &
  soon version_is 1.5
}
version_is() { [ "$(dpkg-query --show --showformat='${Version} ${db:Status-Status}' thermidor)" = "$1 installed" ]; }

put_back_after_a_power_cut() {
  soon grep 'it runs 1.0 again' /var/lib/thermidor/upgrade/log
  version_is 1.0
  # Without a backoff systemd restarts the broken program hundreds of times, and starves the installer.
  [ "$(journalctl --boot --unit thermidor-guard | grep -c 'Scheduled restart')" -lt 60 ]
  is_whole
  [ -z "$(find /etc/systemd /var/lib/thermidor/upgrade -name 'thermidor-installer*' -o -name '*.deb' -o -name thermidor)" ]
}

cut_the_power() { # what the next start goes on with
  echo "$1" >state
  sync state saved /etc/systemd/network/lan.network .
  result
  echo b >/proc/sysrq-trigger
  sleep infinity
}

upgrade_by_apt() {
  local daemon volume container epoch
  daemon=$(main_process thermidor)
  volume=$(volume_process)
  container=$(container)
  epoch=$(thermidor status -o json | jq '.volumes[0].epoch')
  apt-get install --yes /media/packages/2.deb
  is_whole
  another_process thermidor "$daemon"
  [ "$(volume_process)" = "$volume" ]
  [ "$(container)" = "$container" ]
  now_is '.volumes[0].epoch' "$epoch"
  outdated | grep guard
}

upgrade_by_command() {
  thermidor upgrade /media/packages/3.deb
  [ "$(version)" = 3.0 ]
  is_whole
  [ -z "$(outdated)" ]
}

purge_it() {
  cp /usr/bin/thermidor thermidor
  apt-get purge --yes thermidor | tee purge.log
  grep 'data are still in /var/lib/thermidor' purge.log
  only_data_stay notes
  no_file_stays
}

install_without_a_package() {
  ./thermidor system install
  hash -r
  is_whole
  thermidor system remove
  only_data_stay notes
}

# But for the unit that runs this script.
nothing_hung() {
  ! journalctl --boot -1 --no-pager | grep 'systemd\[1\]:.* timed out' | grep -v 'run-script.service'
}

stopped_cleanly() {
  journalctl --boot -1 --no-pager >last-boot
  grep 'this radiator is ready to shut down' last-boot
  ! sed -n '/this machine is shutting down/,$p' last-boot | grep -E 'Aborting journal|I/O error|fencing' || return 1
  ! dmesg | grep 'EXT4-fs (loop.*recovery complete' || return 1
  # Without this order systemd would end the containers of an app at once, with their slice.
  systemctl show -P Before "docker-$(container).scope" | grep thermidor.service
}

waits_for_its_address() {
  soon systemctl is-active thermidor
  soon is_told 'waits for its address'
  # The wait must outlast WatchdogSec, two minutes since the daemon said that it is ready.
  local ready_s left_s
  ready_s=$(($(systemctl show -P ActiveEnterTimestampMonotonic thermidor) / 1000000))
  left_s=$((ready_s + 120 + 15 - $(cut -d. -f1 /proc/uptime)))
  [ "$left_s" -le 0 ] || sleep "$left_s"
  systemctl is-active thermidor
  [ "$(systemctl show -P NRestarts thermidor)" = 0 ]
}

back_with_its_address() {
  ip address add 10.0.2.15/24 dev lan0
  is_whole
}

case "$(cat state 2>/dev/null)" in
  "")
    start_the_home
    test_that a_broken_version_is_put_back_although_its_installer_is_killed upgrade_to_a_broken_version
    test_that a_broken_version_is_tried_again broken_version_is_on_trial
    cut_the_power trial
    ;;
  trial)
    test_that a_broken_version_is_put_back_after_a_power_cut put_back_after_a_power_cut
    test_that apt_restarts_only_the_daemon upgrade_by_apt
    test_that an_upgrade_by_command_reaches_every_process upgrade_by_command
    result
    echo rebooted >state
    systemctl reboot
    sleep infinity
    ;;
  rebooted)
    test_that the_home_returns_after_a_reboot is_whole
    test_that nothing_hung_at_the_reboot nothing_hung
    test_that the_volume_was_unmounted_before_the_reboot stopped_cleanly
    # At the next start the address comes late.
    sed -i /Address/d /etc/systemd/network/lan.network
    cut_the_power cut
    ;;
  cut)
    test_that the_daemon_waits_for_its_address waits_for_its_address
    test_that the_home_returns_after_a_power_cut back_with_its_address
    test_that a_purge_leaves_only_the_data purge_it
    test_that the_program_installs_and_removes_itself install_without_a_package
    result
    [ ! -e failed ]
    ;;
esac
