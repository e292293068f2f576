#!/bin/bash
# An NFS share breaks the tie between salon and bureau, which lose their power and their cable in turn. Ballon is no member:
# it is the NAS and the client, and tells the other two what to do. `scripts/machine three` starts this on all of them.
# THERMIDOR_TIE_CUTS is the number of cuts (4).
# shellcheck source=tests/machine/one-home.sh
. /media/one-home.sh

declare -A addresses=([salon]=10.0.2.15 [bureau]=10.0.2.16 [ballon]=10.0.2.17)
me=$(hostname)
patience=600

if ! grep -qF "${addresses[$me]}" /etc/systemd/network/lan.network; then
  sed -i "s/10.0.2.15/${addresses[$me]}/" /etc/systemd/network/lan.network
  systemctl restart systemd-networkd
fi

# A radiator gets here again after each power cut. It runs one line for each connection, and adds its exit status.
if [ "$me" != ballon ]; then
  soon mount --mkdir -t nfs4 "${addresses[ballon]}:/srv/share" /mnt/share || exit 1
  # A program that inherits an ignored SIGCHLD from nc could not wait for its children.
  # shellcheck disable=SC2016
  printf '%s\n' '#!/usr/bin/env -S --default-signal bash' '. /media/one-home.sh' 'read -r line' \
    '(set -e; eval "$line") </dev/null' 'echo "exit $?"' >obey
  chmod +x obey
  busybox nc -ll -p 8001 -e "$PWD/obey" &
  # It drops everything but those lines, so that ballon can end the cut.
  cat >cut.nft <<'END'
table inet cut {
  chain arriving { type filter hook prerouting priority -400; iifname "lan0" tcp dport 8001 accept; iifname "lan0" drop; }
  chain leaving { type filter hook postrouting priority 400; oifname "lan0" tcp sport 8001 accept; oifname "lan0" drop; }
}
END
  until [ -e finished ]; do sleep 2; done
  # The answer to the last line has to get out.
  sleep 2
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
  notes_yaml | sed '/^radiators:/a\  bureau: { heats: room, power: 250 }' >/srv/share/home.yaml
  on salon 'cp /mnt/share/home.yaml .; thermidor apply home.yaml --yes'
  touch saved
  is_whole
}

arm() {
  on salon 'mkdir /mnt/share/backups'
  thermidor add backup --to /mnt/share/backups --name nas --yes
  thermidor add tie-breaker nas --yes --no-wait
  soon is_armed
  on salon sync
  on bureau sync
}

lose() { # power or cable, active or idle
  local active idle=salon lost survivor
  soon is_armed
  is_whole
  active=$(thermidor status -o json | jq -r '.services[0].active')
  [ "$active" != salon ] || idle=bureau
  if [ "$2" = active ]; then lost=$active survivor=$idle; else lost=$idle survivor=$active; fi
  use "$survivor"

  if [ "$1" = power ]; then
    # Without KVM the boot takes longer than the takeover.
    on "$lost" '(sleep 2; echo b >/proc/sysrq-trigger) >/dev/null 2>&1 &'
  else
    on "$lost" 'nft --file cut.nft'
  fi
  soon now_is '[.quorum, .services[0].active, (.radiators[] | select(.votes) | .name)] | join(" ")' "true $survivor $survivor"
  is_whole

  [ "$1" = power ] || on "$lost" 'nft delete table inet cut'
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
# The service moves three times in five cuts, so the two machines swap their parts in each turn.
cuts=("power active" "cable active" "power idle" "cable idle" "power active")
for ((number = 1; number <= ${THERMIDOR_TIE_CUTS:-4}; number++)); do
  read -r loss victim <<<"${cuts[(number - 1) % ${#cuts[@]}]}"
  [ -e failed ] || test_that "${loss}_cut_${number}_of_the_${victim}_loses_nothing" lose "$loss" "$victim"
done
result

# Salon's qemu has the hub, so it goes last. A radiator that powers off may still write to the share.
for name in bureau salon; do
  [ ! -e failed ] || on $name 'journalctl --no-pager --lines 60 --output short-monotonic --unit "thermidor*"'
  soon on $name 'nft flush ruleset; touch finished'
  sleep 10
done
[ ! -e failed ]
