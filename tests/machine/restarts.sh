#!/bin/bash
# A home on one real machine goes through upgrades, a reboot and power cuts, and is then removed.
# `scripts/machine run` starts this inside, and again from its beginning after each restart of the machine.
# shellcheck source=tests/machine/one-home.sh
. /media/one-home.sh

# That of the program that runs, not of the one that is staged.
version() { tail --bytes=3 /usr/bin/thermidor; }
phase_is() { [ "$(jq -r '.progress.phase | if type == "object" then keys[0] else . end' /var/lib/thermidor/upgrade/switch.json)" = "$1" ]; }

# The processes that run a program which was replaced.
outdated() {
  local pid
  for pid in $(pgrep -f '^[^ ]*thermidor (run|guard|ingress|volume-process)'); do
    case $(readlink "/proc/$pid/exe") in *' (deleted)') ps -o args= -p "$pid" ;; esac
  done
}

upgrade_to_a_broken_version() {
  local daemon
  daemon=$(main_process thermidor)
  ! thermidor upgrade --yes /media/packages/broken.deb </dev/null 2>upgrade.log || return 1
  grep 'its program does not start' upgrade.log
  [ "$(main_process thermidor)" = "$daemon" ]
  is_whole
}

sick_version_is_on_trial() {
  setsid thermidor upgrade --yes /media/packages/sick.deb </dev/null >/dev/null 2>&1 &
  patience=600 soon phase_is trial
  soon grep -q '^exec /usr/lib/thermidor/sound' /usr/bin/thermidor
  kill_unit thermidor-switcher
  soon systemctl is-active thermidor-switcher
}

put_back_after_a_power_cut() {
  patience=1200 soon phase_is failed
  [ "$(version)" = 1.0 ]
  is_whole
  soon switcher_has_ended
  [ -z "$(find /etc/systemd /var/lib/thermidor/upgrade -name 'thermidor-switcher*' -o -name '*.deb')" ]
}
switcher_has_ended() { [ "$(systemctl show -P ActiveState thermidor-switcher)" = inactive ]; }

cut_the_power() { # what the next start goes on with
  echo "$1" >state
  sync state saved /etc/systemd/network/lan.network .
  result
  echo b >/proc/sysrq-trigger
  sleep infinity
}

# A home of one has the package everywhere at once.
upgrade_by_apt() {
  apt-get install --yes /media/packages/2.deb
  patience=600 soon phase_is "done"
  [ "$(version)" = 2.0 ]
  is_whole
  [ -z "$(outdated)" ]
}

upgrade_by_command() {
  thermidor upgrade --yes /media/packages/3.deb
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

  # On a member, another program is staged, and the home then switches to it.
  printf 4.0 >>thermidor
  ./thermidor system install 2>&1 | grep 'is staged'
  patience=600 soon phase_is "done"
  cmp thermidor /usr/local/bin/thermidor
  is_whole
  [ -z "$(outdated)" ]

  thermidor system remove
  only_data_stay notes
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
    test_that a_broken_version_stops_nothing upgrade_to_a_broken_version
    test_that a_killed_switcher_is_restarted sick_version_is_on_trial
    cut_the_power trial
    ;;
  trial)
    test_that a_sick_version_is_put_back_after_a_power_cut put_back_after_a_power_cut
    test_that apt_upgrades_a_home_of_one upgrade_by_apt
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
