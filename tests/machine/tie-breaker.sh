#!/bin/bash
# An SMB share, and then an NFS share, breaks the tie between salon and bureau, which lose their power and their cable in
# turn while mail arrives. Ballon is no member: it is the NAS and the sender, and tells the other two what to do.
# `scripts/machine three` starts this on all of them, with the mail image on /dev/vdc. THERMIDOR_TIE_CUTS is the number of
# cuts (8), of which each share gets half.
# shellcheck source=tests/machine/one-home.sh
. /media/one-home.sh

declare -A addresses=([salon]=10.0.2.15 [bureau]=10.0.2.16 [ballon]=10.0.2.17)
me=$(hostname)
patience=600
password=lavande-et-thym-7

if ! grep -qF "${addresses[$me]}" /etc/systemd/network/lan.network; then
  sed -i "s/10.0.2.15/${addresses[$me]}/" /etc/systemd/network/lan.network
  systemctl restart systemd-networkd
fi

# A radiator gets here again after each power cut. It runs one line for each connection, and adds its exit status.
if [ "$me" != ballon ]; then
  if ! grep -q vdc /etc/fstab; then
    systemctl stop docker.socket docker
    # The shares have the options of docs/guides/operate.md.
    cat >>/etc/fstab <<END
/dev/vdc /var/lib/docker ext4 defaults 0 0
${addresses[ballon]}:/srv/nfs /mnt/nfs nfs nofail,x-systemd.automount 0 0
//${addresses[ballon]}/smb /mnt/smb cifs nofail,x-systemd.automount,username=root,password=$password 0 0
END
    mount --mkdir /var/lib/docker
    systemctl daemon-reload
    systemctl start docker mnt-nfs.automount mnt-smb.automount
  fi

  # A program that inherits an ignored SIGCHLD from nc could not wait for its children.
  # shellcheck disable=SC2016
  printf '%s\n' '#!/usr/bin/env -S --default-signal bash' '. /media/one-home.sh' 'read -r line' \
    '(set -e; eval "$line") </dev/null 2>/tmp/errors-$$' 'status=$?' \
    '[ $status = 0 ] || cat /tmp/errors-$$' 'rm /tmp/errors-$$' 'echo "exit $status"' >obey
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

# Commands and the sender's connections go to this radiator.
use() { echo "$1" >seat; }
seat_address() { echo "${addresses[$(<seat)]}"; }
thermidor() { on "$(<seat)" "thermidor $*"; }

is_armed_at() { # share
  now_is '[.tie_breaker.place, .tie_breaker.armed, .services[0].can_fail_over] | join(" ")' "$1 true true"
}

send_mail() {
  local number
  for ((number = 0; ; number++)); do
    if printf 'Message-ID: <%s@elsewhere.example>\r\n\r\nBonjour\r\n' "$number" |
      curl --silent --max-time 60 --upload-file - --mail-from anna@elsewhere.example --mail-rcpt marie@maison.example \
        "smtp://$(seat_address)/client.example"; then
      echo "$number@elsewhere.example" >>accepted
    fi
    sleep 4
  done
}

has_accepted() { [ "$(wc -l <accepted)" -ge "$1" ]; }
more_mail_arrives() { soon has_accepted $(($(wc -l <accepted) + 2)); }

# Python comes with Samba. curl refuses an answer of more than about 300 lines.
read_inbox() {
  python3 - "$(seat_address)" "$password" >inbox <<'END'
import imaplib
import sys

with imaplib.IMAP4_SSL(sys.argv[1], timeout=60) as imap:
    imap.login("marie@maison.example", sys.argv[2])
    _, [count] = imap.select("INBOX", readonly=True)
    print(imap.response("UIDVALIDITY"))
    if count != b"0":
        print(imap.fetch("1:*", "ENVELOPE"))
END
}

has_all_of() { # file with the ids of messages
  read_inbox || return 1
  grep -oE '[0-9]+@elsewhere.example' inbox | sort >present
  ! comm -13 present "$1" | grep .
}

form_the_home() {
  soon on salon true
  soon on bureau true
  on bureau install_it &
  # Each cut waits for a lease to end, so these are shorter than in the other tests.
  on salon 'install_it; slow=10 found'
  wait $!
  on bureau "thermidor join $(thermidor invite | sed -n 1p)"
  thermidor add mail --domain maison.example --account marie --yes
  thermidor "secret set mail/marie <<<$password"
  soon read_inbox
  grep UIDVALIDITY inbox >first-validity
}

arm() { # share
  use salon
  soon on salon "mkdir -p /mnt/$1/backups"
  thermidor add backup --to "/mnt/$1/backups" --name "$1" --yes
  thermidor add tie-breaker "$1" --yes
  soon is_armed_at "$1"
  on salon sync
  on bureau sync
}

lose() { # share, power or cable, active or idle
  local active idle=salon lost survivor
  active=$(thermidor status -o json | jq -r '.services[0].active')
  [ "$active" != salon ] || idle=bureau
  if [ "$3" = active ]; then lost=$active survivor=$idle; else lost=$idle survivor=$active; fi
  use "$survivor"
  more_mail_arrives
  soon is_armed_at "$1"
  now_is '.services[0].active' "$active"

  if [ "$2" = power ]; then
    # Without KVM the boot takes longer than the takeover.
    on "$lost" '(sleep 2; echo b >/proc/sysrq-trigger) >/dev/null 2>&1 &'
  else
    on "$lost" 'nft --file cut.nft'
  fi
  soon now_is '[.quorum, .services[0].active, (.radiators[] | select(.votes) | .name)] | join(" ")' "true $survivor $survivor"
  more_mail_arrives

  [ "$2" = power ] || on "$lost" 'nft delete table inet cut'
  sort accepted >expected
  soon has_all_of expected
  grep UIDVALIDITY inbox | cmp - first-validity
  soon is_armed_at "$1"
  soon on "$lost" true
  now_is .generation 1
}

mkdir -p /srv/nfs /srv/smb
echo '/srv/nfs 10.0.2.0/24(rw,sync,no_root_squash,no_subtree_check)' >/etc/exports
printf '%s\n' '[smb]' 'path = /srv/smb' 'read only = no' >>/etc/samba/smb.conf
printf '%s\n' "$password" "$password" | smbpasswd -s -a root
systemctl start nfs-server smbd

use salon
test_that two_radiators_form_a_home form_the_home
touch accepted
send_mail &
# Mail moves three times in six cuts, so the two machines swap their parts in each turn. A boot takes long, so most cut a cable.
cuts=("power active" "cable idle" "cable active" "power idle" "cable active" "cable idle")
for share in smb nfs; do
  [ -e failed ] || test_that "${share}_becomes_the_tie_breaker" arm "$share"
  for ((number = 1; number <= ${THERMIDOR_TIE_CUTS:-8} / 2; number++)); do
    read -r loss victim <<<"${cuts[(number - 1) % ${#cuts[@]}]}"
    [ -e failed ] ||
      test_that "${share}_${loss}_cut_${number}_of_the_${victim}_loses_nothing" lose "$share" "$loss" "$victim"
  done
done
kill $!
echo "figure messages $(wc -l <accepted)"
result

# Salon's qemu has the hub, so it goes last. A radiator that powers off may still write to the share.
for name in bureau salon; do
  [ ! -e failed ] || on $name 'journalctl --no-pager --lines 60 --output short-monotonic --unit "thermidor*"'
  soon on $name 'nft flush ruleset; touch finished'
  sleep 10
done
[ ! -e failed ]
