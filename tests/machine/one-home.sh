#!/bin/bash
# What home.sh, pauses.sh and restarts.sh share: a home of one machine, with a service that stores lines. tests/packages.sh
# has made the packages in /media/packages. tie-breaker.sh uses its waits, and tests/first_year its checks of a purge.
# shellcheck disable=SC2016
set -uo pipefail
cd "$HOME" || exit 1
passed=0
failed=0
# Without KVM a machine needs about twenty times as long for everything.
slow=20
patience=300
served_at=10.0.2.15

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
  exec 3<>"/dev/tcp/$served_at/7000" || return 1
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

make_image() {
  mkdir -p /tmp/image/bin /tmp/image/data
  cp /bin/busybox /tmp/image/bin/
  ln -s busybox /tmp/image/bin/sh
  printf '%s\n' '#!/bin/sh' \
    'read -r line && echo "$line" >>/data/lines && busybox sync -d /data/lines && busybox cat /data/lines' \
    >/tmp/image/bin/save
  chmod +x /tmp/image/bin/save
  tar -C /tmp/image -c . | docker import - notes:1
}

notes_yaml() {
  cat <<'YAML'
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
}

serve() {
  make_image
  notes_yaml >home.yaml
  thermidor apply home.yaml --yes
  touch saved
  is_whole
  [ "$(systemctl show -P StatusText thermidor)" = "runs notes; leads the home" ]
  ps -o unit= -p "$(volume_process)" | grep '^thermidor-volume-notes-.*\.scope'
}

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

# Nothing runs, nothing is mounted, and the data are there.
only_data_stay() { # volume
  soon no_process
  [ -z "$(docker ps --all --quiet)$(losetup --all)$(systemctl list-unit-files --no-legend 'thermidor*')" ]
  ! grep thermidor /proc/mounts || return 1
  ! { docker network ls && nft list tables; } | grep thermidor || return 1
  [ -s "/var/lib/thermidor/volumes/$1/image" ]
}
no_process() { ! pgrep -a '^thermidor'; }
no_file_stays() { [ -z "$(find /etc /usr /run/thermidor -name '*thermidor*' 2>/dev/null)" ]; }

# But for the unit that runs this script.
nothing_hung() {
  ! journalctl --boot -1 --no-pager | grep 'systemd\[1\]:.* timed out' | grep -v 'run-script.service'
}

start_the_home() {
  test_that the_package_starts_its_units install_it
  test_that a_home_is_founded found
  test_that a_service_with_a_volume_runs serve
  # The rest would fail too, and take long.
  [ ! -e failed ] || { result; exit 1; }
}
