#!/bin/bash
# An NFS share breaks the tie between salon and bureau, which lose their power and their cable in turn. Ballon is no member:
# it is the NAS and the client, and tells the other two what to do. `scripts/machine three` starts this on all of them.
# shellcheck source=tests/machine/one-home.sh
. /media/one-home.sh

declare -A addresses=([salon]=10.0.2.15 [bureau]=10.0.2.16 [ballon]=10.0.2.17)
me=$(hostname)
patience=600

sed -i "s/10.0.2.15/${addresses[$me]}/" /etc/systemd/network/lan.network
systemctl restart systemd-networkd

# A radiator gets here again after each power cut. It runs one line for each connection, and adds its exit status.
if [ "$me" != ballon ]; then
  soon mount --mkdir -t nfs4 "${addresses[ballon]}:/srv/share" /mnt/share || exit 1
  # shellcheck disable=SC2016
  printf '%s\n' '#!/bin/bash' '. /media/one-home.sh' 'read -r line' '(set -e; eval "$line") </dev/null' 'echo "exit $?"' >obey
  chmod +x obey
  busybox nc -ll -p 8001 -e "$PWD/obey" &
  until [ -e finished ]; do sleep 2; done
  exit
fi

on() { # radiator, line
  local said
  said=$(exec 5<>"/dev/tcp/${addresses[$1]}/8001" && echo "$2" >&5 && timeout "$patience" cat <&5) || return 1
  sed '$d' <<<"$said"
  [ "$(tail -1 <<<"$said")" = "exit 0" ]
}

# Commands and the client's connections go to this radiator.
use() { seat=$1 served_at=${addresses[$1]}; }
thermidor() { on "$seat" "thermidor $*"; }

is_armed() { now_is '.tie_breaker.armed and ([.volumes[0].replicas[] | select(.in_sync)] | length == 2)' true; }

form_the_home() {
  soon on salon true
  soon on bureau true
  on salon 'install_it; found; make_image; docker save --output /mnt/share/notes.tar notes:1'
  on bureau 'install_it; docker load --input /mnt/share/notes.tar'
  on bureau "thermidor join $(thermidor invite | sed -n 1p)"
  mkdir /srv/share/backups
  {
    notes_yaml | sed '/^radiators:/a\  bureau: { heats: room, power: 250 }'
    echo 'backup_places: { nas: { address: /mnt/share/backups } }'
  } >/srv/share/home.yaml
  on salon 'cp /mnt/share/home.yaml .; thermidor apply home.yaml --yes'
  touch saved
  is_whole
}

arm() {
  thermidor add tie-breaker nas --yes
  soon is_armed
  on salon sync
  on bureau sync
}

lose_the_active() { # power or cable
  local lost survivor=salon
  soon now_is '.services[0].state' runs
  lost=$(thermidor status -o json | jq -r '.services[0].active')
  [ "$lost" != salon ] || survivor=bureau
  use "$survivor"
  is_whole

  if [ "$1" = power ]; then
    # The boot takes longer than the takeover.
    on "$lost" '(sleep 2; echo b >/proc/sysrq-trigger) >/dev/null 2>&1 &'
  else
    on "$lost" "(sleep 2; ip link set lan0 down; sleep 120; ip link set lan0 up) >/dev/null 2>&1 &"
  fi
  soon now_is '[.quorum, .services[0].active, (.radiators[] | select(.votes) | .name)] | join(" ")' "true $survivor $survivor"
  is_whole

  soon is_armed
  soon on "$lost" true
  now_is .generation 1
}

mkdir -p /srv/share
echo '/srv/share 10.0.2.0/24(rw,sync,no_root_squash,no_subtree_check)' >/etc/exports
systemctl start nfs-server

use salon
test_that two_radiators_form_a_home form_the_home
[ -e failed ] || test_that a_share_becomes_the_tie_breaker arm
# The service changes its radiator with each cut, so both get both kinds.
kinds=(power power cable cable)
for number in "${!kinds[@]}"; do
  [ -e failed ] || test_that "${kinds[number]}_cut_$((number + 1))_loses_nothing" lose_the_active "${kinds[number]}"
done
result
for name in salon bureau; do soon on $name 'touch finished'; done
[ ! -e failed ]
