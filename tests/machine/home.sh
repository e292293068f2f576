#!/bin/bash
# A home on one real machine: the package, units of systemd, Docker from Debian, killed processes, upgrades, a reboot, a
# power cut. tests/packages.sh has made the packages in /media/packages.
# `scripts/machine run` starts this inside, and again from its beginning after each restart of the machine.
# shellcheck disable=SC2016
set -uo pipefail
cd "$HOME" || exit 1
passed=0
failed=0
# Without KVM a machine needs about twenty times as long for everything.
slow=20
patience=300

test_that() { # name, command...
  local name=$1 began=$SECONDS status
  shift
  (set -e; "$@") >/tmp/said 2>&1
  status=$?
  if [ "$status" -eq 0 ]; then
    echo "test $name ... ok ($((SECONDS - began)) s)"
    passed=$((passed + 1))
  else
    echo "test $name ... FAILED ($((SECONDS - began)) s)"
    failed=$((failed + 1))
    touch failed
    echo "---- $name stdout ----"
    tail -40 /tmp/said
    thermidor status
    journalctl --boot --no-pager --lines 60 --output short-monotonic --unit 'thermidor*'
    tail -20 /var/lib/thermidor/volumes/*/log
    echo "failures:"
  fi
}

result() { # closes the tests of this start of the machine
  local word=ok
  [ "$failed" -eq 0 ] || word=FAILED
  echo "test result: $word. $passed passed; $failed failed; 0 ignored; 0 measured; 0 filtered out"
}

soon() { # command...: until it succeeds
  local end=$((SECONDS + patience))
  until "$@" >/tmp/last 2>&1; do
    [ "$SECONDS" -lt "$end" ] || { echo "not in time: $*"; cat /tmp/last; return 1; }
    sleep 2
  done
}

now_is() { # what jq finds in the home's status, wanted
  local is
  is=$(thermidor status -o json | jq -r "$1")
  [ "$is" = "$2" ] || { echo "$1 is ${is:-not known}"; return 1; }
}

# One connection to the service: it stores a line, and answers with all that it has once that is on the disk.
save() { # line
  exec 3<>/dev/tcp/10.0.2.15/7000 || return 1
  echo "$1" >&3
  timeout 20 cat <&3 >/tmp/lines
  exec 3>&-
  grep -qx "$1" /tmp/lines
}

# The home is whole: its service runs, and has every line that it ever answered with.
is_whole() {
  soon now_is '.services[0].state' runs
  soon save "line $(wc -l <saved)"
  tail -1 /tmp/lines >>saved
  local line
  while read -r line; do
    grep -qx "$line" /tmp/lines || { echo "lost: $line"; return 1; }
  done <saved
}

container() { docker ps --quiet --no-trunc --filter label=thermidor.home; }
volume_process() { pgrep -f 'thermidor volume-process notes'; }
main_process() { systemctl show -P MainPID "$1"; }

install_it() {
  apt-get install --yes /media/packages/1.deb
  systemctl is-active thermidor thermidor-guard thermidor-ingress
}

found() {
  thermidor init maison --radiator salon --slow "$slow"
  soon now_is .leader salon
}

serve() {
  mkdir -p /tmp/image/bin /tmp/image/data
  cp /bin/busybox /tmp/image/bin/
  ln -s busybox /tmp/image/bin/sh
  printf '%s\n' '#!/bin/sh' \
    'read -r line && echo "$line" >>/data/lines && busybox sync -d /data/lines && busybox cat /data/lines' \
    >/tmp/image/bin/save
  chmod +x /tmp/image/bin/save
  tar -C /tmp/image -c . | docker import - notes:1
  cat >home.yaml <<'YAML'
home: maison
radiators:
  salon: { heats: room, power: 250 }
services:
  notes:
    image: notes:1
    command: [ /bin/busybox, nc, -ll, -p, "7000", -e, /bin/save ]
    ports: [ "7000:7000" ]
    volumes: [ "notes:/data" ]
    stop_grace_period: 1s
volumes:
  notes: { size: 64m }
YAML
  thermidor apply home.yaml
  touch saved
  is_whole
  [ "$(systemctl show -P StatusText thermidor)" = "runs notes; leads the home" ]
  ps -o unit= -p "$(volume_process)" | grep '^thermidor-volume-notes-.*\.scope'
}

# Also where the root that runs the other tests may not grow a mounted file system.
grow_the_volume() {
  local container
  container=$(container)
  ! write_80_mib || return 1
  sed -i 's/notes: { size: 64m }/notes: { size: 128m }/' home.yaml
  thermidor apply home.yaml --yes
  soon write_80_mib
  is_whole
  [ "$(container)" = "$container" ]
}
write_80_mib() {
  docker exec "$(container)" sh -c \
    'busybox dd if=/dev/zero of=/data/big bs=1M count=80 conv=fsync; status=$?; busybox rm /data/big; exit $status'
}

# A namespace with a public and a private address stands for the internet and the LAN. It has no route to the container,
# so only what the engine masquerades is answered.
reaches_what_it_may() {
  ip netns add outside
  ip link add outside type veth peer name inside netns outside
  ip link set outside up
  ip -n outside link set inside up
  ip address add 192.168.77.1/24 dev outside
  ip -n outside address add 192.168.77.2/24 dev inside
  ip -n outside address add 198.51.100.2/32 dev inside
  ip route add 198.51.100.2 via 192.168.77.2
  ip netns exec outside busybox nc -ll -p 80 -e busybox echo hello &
  local server=$!
  soon is_greeted_by 198.51.100.2
  ! is_greeted_by 192.168.77.2 || return 1
  soon is_told 'kept from reaching 192.168.77.2:80/tcp'
  kill "$server"
  ip link delete outside
  ip netns delete outside
}
is_greeted_by() { docker exec "$(container)" /bin/busybox nc -w 20 "$1" 80 | grep hello; }
is_told() { thermidor status --wide | grep "$1"; }

another_process() { # unit, its process before
  local is
  is=$(main_process "$1")
  [ "$is" != 0 ] && [ "$is" != "$2" ]
}

kill_unit() {
  local before
  before=$(main_process "$1")
  kill -9 "$before"
  soon another_process "$1" "$before"
}

kill_the_daemon() {
  local volume container
  volume=$(volume_process)
  container=$(container)
  kill_unit thermidor
  is_whole
  [ "$(volume_process)" = "$volume" ]
  [ "$(container)" = "$container" ]
}

# A cold room with an elastic service and plain load.
declare_filler() { # limit in watts
  sed -e "s/power: 250 }/power: 250, limit: $1, sensor: { command: { run: [ echo, '10' ] } }, comfort: { target: 25 } }/" \
    -e 's/^services:/filler: [ load ]\n&\n  spin: { image: "notes:1", heat: elastic, cpus: 0.3, command: [ sh, -c, "while :; do :; done" ] }/' \
    home.yaml >filler.yaml
  thermidor apply filler.yaml --yes
}
quota_is() { grep -x "$1 100000" "/sys/fs/cgroup/system.slice/docker-$(docker inspect -f '{{.Id}}' thermidor.maison.spin).scope/cpu.max"; }
plain_load() { pgrep -f '^[^ ]*thermidor filler --load'; }
load_is_idle() { grep -x 1 /sys/fs/cgroup/thermidor-filler-*.scope/cpu.idle; }
no_filler() { ! pgrep -af '^[^ ]*thermidor filler'; }

make_heat() {
  local load
  declare_filler 1
  soon quota_is 10000
  declare_filler 250
  soon quota_is 30000
  soon load_is_idle
  load=$(plain_load)
  kill_unit thermidor
  soon test ! -e "/proc/$load"
  soon plain_load
  systemctl stop thermidor
  patience=30 soon no_filler
  systemctl start thermidor
  soon thermidor apply home.yaml --yes
  soon no_filler
  soon only_one_container
  is_whole
}
only_one_container() { [ "$(docker ps --all --quiet | wc -l)" = 1 ]; }

# Two parts: `clock` writes to the app's folder, and `web` is asked for it by its name and from outside.
run_an_app() {
  mkdir -p pair/shared
  cat >pair/compose.yaml <<'YAML'
services:
  clock:
    image: notes:1
    command: [ sh, -c, "while busybox sleep 1; do echo tick >>/shared/ticks; done" ]
    volumes: [ ./shared:/shared ]
    privileged: true
    stop_grace_period: 1s
  web:
    image: notes:1
    command: [ /bin/busybox, httpd, -f, -p, "80", -h, /shared ]
    ports: [ "7080:80" ]
    volumes: [ ./shared:/shared ]
    depends_on: [ clock ]
    stop_grace_period: 1s
YAML
  { cat home.yaml; echo 'apps: { pair: { compose: ./pair, size: 64m } }'; } >pair.yaml
  thermidor apply pair.yaml --yes
  soon app_ticks
  docker exec thermidor.maison.pair.clock /bin/busybox wget -qO- http://web/ticks | grep tick
  docker exec thermidor.maison.pair.clock /bin/busybox mount -t tmpfs none /dev/shm
  if docker exec thermidor.maison.pair.web /bin/busybox mount -t tmpfs none /dev/shm; then false; fi
  thermidor volume snapshot pair --name one
  soon app_ticks
}
ticks() { timeout 20 busybox wget -qO- http://10.0.2.15:7080/ticks | wc -l; }
app_ticks() {
  local before
  before=$(ticks) && sleep 3 && [ "$(ticks)" -gt "$before" ]
}
process_of() { docker inspect --format '{{.State.Pid}}' "thermidor.maison.pair.$1"; }
group_above() { dirname "/sys/fs/cgroup$(sed -n 's/^0:://p' "/proc/$(process_of "$1")/cgroup")"; }

# A backup pauses this group. It needs a friend, so the group is frozen here in its place.
the_app_has_one_group() {
  local group part
  group=$(group_above clock)
  grep -E '[0-9a-f]{64}' <<<"$group"
  [ "$(group_above web)" = "$group" ]
  echo 1 >"$group/cgroup.freeze"
  for part in "$group"/*/cgroup.events; do soon grep -x 'frozen 1' "$part"; done
  echo 0 >"$group/cgroup.freeze"
  soon app_ticks
}

# Without the daemon nobody renews the lease, and nobody else is there to end the parts.
the_guard_kills_the_app() {
  local clock web
  clock=$(process_of clock)
  web=$(process_of web)
  test -e "/proc/$clock" -a -e "/proc/$web"
  systemctl stop thermidor
  soon test ! -e "/proc/$clock" -a ! -e "/proc/$web"
  systemctl start thermidor
  soon app_ticks
}

remove_the_app() {
  systemctl start thermidor
  soon thermidor apply home.yaml --yes
  soon only_one_container
  is_whole
  soon thermidor volume rm pair --yes
}

freeze_the_daemon() {
  local before
  before=$(main_process thermidor)
  kill -STOP "$before"
  soon another_process thermidor "$before"
  is_whole
}

freeze_the_ingress() {
  local before
  before=$(main_process thermidor-ingress)
  kill -STOP "$before"
  soon another_process thermidor-ingress "$before"
  is_whole
}

kill_the_others() {
  local container
  container=$(container)
  kill_unit thermidor-ingress
  kill_unit thermidor-guard
  is_whole
  [ "$(container)" = "$container" ]
}

kill_the_volume() {
  local before
  before=$(volume_process)
  kill -9 "$before"
  soon another_volume_process "$before"
  is_whole
}
another_volume_process() {
  local is
  is=$(volume_process)
  [ -n "$is" ] && [ "$is" != "$1" ]
}

restart_the_units() {
  local container
  container=$(container)
  systemctl restart thermidor thermidor-ingress thermidor-guard
  is_whole
  [ "$(container)" = "$container" ]
}

restart_the_engine() {
  systemctl restart docker
  is_whole
}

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
  kill -9 "$(pgrep -f '^/usr/bin/thermidor install-package')"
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
  local daemon volume container
  daemon=$(main_process thermidor)
  volume=$(volume_process)
  container=$(container)
  apt-get install --yes /media/packages/2.deb
  is_whole
  another_process thermidor "$daemon"
  [ "$(volume_process)" = "$volume" ]
  [ "$(container)" = "$container" ]
  outdated | grep guard
}

upgrade_by_command() {
  thermidor upgrade /media/packages/3.deb
  [ "$(version)" = 3.0 ]
  is_whole
  [ -z "$(outdated)" ]
}

# Nothing runs, nothing is mounted, and the data are there.
only_data_stay() {
  soon no_process
  [ -z "$(docker ps --all --quiet)$(losetup --all)$(systemctl list-unit-files --no-legend 'thermidor*')" ]
  ! grep thermidor /proc/mounts || return 1
  ! { docker network ls && nft list tables; } | grep thermidor || return 1
  [ -s /var/lib/thermidor/volumes/notes/image ]
}
no_process() { ! pgrep -a '^thermidor'; }

purge_it() {
  cp /usr/bin/thermidor thermidor
  apt-get purge --yes thermidor | tee purge.log
  grep 'data are still in /var/lib/thermidor' purge.log
  only_data_stay
  [ -z "$(find /etc /usr /run/thermidor -name '*thermidor*' 2>/dev/null)" ]
}

install_without_a_package() {
  ./thermidor system install
  hash -r
  is_whole
  thermidor system remove
  only_data_stay
}

# But for the unit that runs this script.
nothing_hung() {
  ! journalctl --boot -1 --no-pager | grep 'systemd\[1\]:.* timed out' | grep -v 'run-script.service'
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
    test_that the_package_starts_its_units install_it
    test_that a_home_is_founded found
    test_that a_service_with_a_volume_runs serve
    # The rest would fail too, and take long.
    [ ! -e failed ] || { result; exit 1; }
    test_that its_volume_grows_in_use grow_the_volume
    test_that a_service_reaches_the_internet_and_not_the_lan reaches_what_it_may
    test_that services_go_on_while_the_daemon_is_killed kill_the_daemon
    test_that filler_follows_its_limit_and_ends_with_the_daemon make_heat
    test_that an_app_of_two_parts_runs run_an_app
    test_that the_parts_of_an_app_are_in_one_group the_app_has_one_group
    test_that the_guard_kills_every_part the_guard_kills_the_app
    test_that an_app_is_removed remove_the_app
    test_that a_daemon_that_hangs_is_restarted freeze_the_daemon
    test_that an_ingress_that_hangs_is_replaced freeze_the_ingress
    test_that services_go_on_while_guard_and_ingress_are_killed kill_the_others
    test_that a_service_returns_after_its_volume_process_was_killed kill_the_volume
    test_that services_go_on_while_the_units_restart restart_the_units
    test_that services_return_with_the_engine restart_the_engine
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
