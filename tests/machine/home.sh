#!/bin/bash
# A home on one real machine: the package, units of systemd, Docker from Debian, killed processes.
# shellcheck disable=SC2016
# shellcheck source=tests/machine/one-home.sh
. /media/one-home.sh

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
    only-notes.yaml >home.yaml
  thermidor apply home.yaml --yes
}
declare_only_notes() {
  cp only-notes.yaml home.yaml
  soon thermidor apply home.yaml --yes
}
quota_is() { grep -x "$1 100000" /sys/fs/cgroup/system.slice/*/"docker-$(docker inspect -f '{{.Id}}' thermidor.maison.spin).scope/../cpu.max"; }
plain_load() { pgrep -f '^[^ ]*thermidor filler --load'; }
load_is_idle() { grep -x 1 /sys/fs/cgroup/thermidor-filler-*.scope/cpu.idle; }
no_filler() { ! pgrep -af '^[^ ]*thermidor filler'; }

make_heat() {
  local load
  cp home.yaml only-notes.yaml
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
  declare_only_notes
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
  echo 'apps: { pair: { compose: ./pair, size: 64m } }' >>home.yaml
  thermidor apply home.yaml --yes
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

# While the daemon hangs nobody renews the lease, and nobody else is there to freeze the parts.
the_guard_freezes_the_app() {
  local clock web group
  clock=$(process_of clock)
  web=$(process_of web)
  group=$(group_above clock)
  kill -STOP "$(main_process thermidor)"
  soon grep -x 'frozen 1' "$group/cgroup.events"
  kill -CONT "$(main_process thermidor)"
  soon app_ticks
  [ "$(process_of clock) $(process_of web)" = "$clock $web" ]
}

remove_the_app() {
  systemctl start thermidor
  declare_only_notes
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

start_the_home
test_that its_volume_grows_in_use grow_the_volume
test_that a_service_reaches_the_internet_and_not_the_lan reaches_what_it_may
test_that services_go_on_while_the_daemon_is_killed kill_the_daemon
test_that filler_follows_its_limit_and_ends_with_the_daemon make_heat
test_that an_app_of_two_parts_runs run_an_app
test_that the_parts_of_an_app_are_in_one_group the_app_has_one_group
test_that the_guard_freezes_every_part the_guard_freezes_the_app
test_that an_app_is_removed remove_the_app
test_that a_daemon_that_hangs_is_restarted freeze_the_daemon
test_that an_ingress_that_hangs_is_replaced freeze_the_ingress
test_that services_go_on_while_guard_and_ingress_are_killed kill_the_others
test_that a_service_returns_after_its_volume_process_was_killed kill_the_volume
test_that services_go_on_while_the_units_restart restart_the_units
test_that services_return_with_the_engine restart_the_engine
result
[ ! -e failed ]
