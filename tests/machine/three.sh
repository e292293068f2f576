#!/bin/bash
# From two bare machines to mail, as the README describes it. Then a third one joins, and while mail arrives all are
# upgraded, and the active one reboots.
# `scripts/machine three` starts this on salon, bureau and ballon. /media has the packages of tests/packages.sh,
# and /dev/vdc the mail image: there is no internet here. A line `figure NAME NUMBER` follows each step, with its seconds.
set -euo pipefail
export DEBIAN_FRONTEND=noninteractive
cd "$HOME"
salon=10.0.2.15 bureau=10.0.2.16 ballon=10.0.2.17
me=$(hostname)

step() { # name, command...
  local name=$1 began=$SECONDS
  shift
  "$@"
  echo "figure $name $((SECONDS - began))"
}

# The machines tell each other how far they are, as a person would carry a token from one to the other.
say() { echo "${2:-}" >"said/$1"; } # name, text
hear() { # address, name
  local text
  until text=$(timeout 20 busybox wget -q -O - "http://$1:8000/$2" 2>/dev/null); do sleep 5; done
  [ "$text" != failed ] && echo "$text"
}
mkdir -p said
busybox httpd -p 8000 -h said

on_failure() {
  thermidor status || true
  cat /var/lib/thermidor/upgrade/log || true
  for name in ready bureau ballon joined upgraded finished checked; do say $name failed; done
  sleep 30
}
trap '[ $? -eq 0 ] || on_failure' EXIT

finish() {
  hear $salon finished
  [ "$(tail --bytes=3 /usr/bin/thermidor)" = 2.0 ]
  say checked
  sleep 30
  exit
}

if [ -e rebooted ]; then
  journalctl --boot -1 --output cat | sed -n '/this machine is shutting down/,$p' >last-boot
  grep -E 'INFO|WARN' last-boot
  grep -q 'ready to shut down' last-boot
  ! grep 'Aborting journal' last-boot || exit 1
  finish
fi

if [ "$me" != salon ]; then
  sed -i "s/$salon/${!me}/" /etc/systemd/network/lan.network
  systemctl restart systemd-networkd
fi
grep PRETTY_NAME /etc/os-release
systemctl stop docker.socket docker
echo '/dev/vdc /var/lib/docker ext4 defaults 0 0' >>/etc/fstab
mount --mkdir /var/lib/docker
systemctl start docker
docker images | grep /mail
say ready
for address in $salon $bureau $ballon; do hear "$address" ready >/dev/null; done

# Also a machine that hangs has then told why.
journalctl --follow --lines 0 --output cat --identifier thermidor | sed -u 's/^/log /' &

install_it() { apt-get install --yes /media/packages/1.deb; }
if [ "$me" != salon ]; then
  [ "$me" = ballon ] || step install install_it
  line=$(hear $salon "$me")
  read -r -a join <<<"$line"
  if [ "$me" = bureau ]; then
    step join "${join[@]}"
  else
    install_it
    "${join[@]}"
  fi
  say joined
  [ "$me" = bureau ] || finish
  hear $salon upgraded
  trap - EXIT
  touch rebooted
  systemctl reboot
  sleep infinity
fi

step install install_it
# Without KVM a machine needs about twenty times as long for everything.
init() { say bureau "$(thermidor init maison --slow 20)"; }
step init init
hear $bureau joined
add_mail() { thermidor add mail --domain maison.example --account marie --yes 2>&1 | tee added; }
step add add_mail
tail -1 added | grep '^marie@maison.example: IMAP 10.0.2.1[56] port 993'

is() { thermidor status -o json | jq -e "$1" >/dev/null; } # what jq finds in the home's status
soon() { # command...
  local end=$((SECONDS + 600))
  until "$@"; do
    [ "$SECONDS" -lt "$end" ] || { echo "not in time: $*"; return 1; }
    sleep 5
  done
}
soon is '[.volumes[0].replicas[] | select(.in_sync)] | length == 2'

token=$(thermidor invite)
say ballon "thermidor join $token"
hear $ballon joined
sed -i '/^radiators:/a\  ballon: { heats: room, power: 250 }' home.yaml
thermidor apply --yes home.yaml
whole='([.volumes[0].replicas[] | select(.in_sync)] | length == 3) and ([.radiators[] | select(.votes)] | length == 3)'
soon is "$whole"

# One message in a connection of its own. The sender waits as long as RFC 5321 asks.
send() { # address, number
  local began=$SECONDS answer line
  if ! { exec 3<>"/dev/tcp/$1/25" && read -r -t 300 answer <&3 && [[ $answer = 220* ]]; }; then
    echo "$1 after $((SECONDS - began)) s: ${answer:-no greeting}" >>refused
    return
  fi
  echo $((SECONDS - began)) >>waited
  for line in "HELO client.example" "MAIL FROM:<anna@elsewhere.example>" "RCPT TO:<marie@maison.example>" DATA \
    "Message-ID: <$2@elsewhere.example>"$'\r\n\r\nBonjour\r\n.'; do
    printf '%s\r\n' "$line" >&3
    # A session that is open when the service restarts ends; its sender would try again.
    read -r -t 300 answer <&3 || return 0
    [[ $answer = [23]* ]] || { echo "$1: $answer" >>declined; return; }
  done
  echo "$2@elsewhere.example" >>accepted
}

stream() { # number of the first message, address...
  local number=$1 addresses=("${@:2}")
  until [ -e enough ]; do
    send "${addresses[number % ${#addresses[@]}]}" "$number" &
    number=$((number + 1))
    sleep 5
  done
  wait
}

none_lost() { # sets `lost`
  local present
  present=$(THERMIDOR_IMAP_PASSWORD=$password thermidor demo-client imap --to $salon:993 --user marie@maison.example) ||
    return 1
  lost=$(jq -r '.[]' <<<"$present" | tr -d '<>' | sort | comm -13 - <(sort accepted) | wc -l)
  [ "$lost" = 0 ]
}

password=lavande-et-thym-7
thermidor secret set mail/marie <<<"$password"
touch refused declined waited accepted
stream 0 $salon $bureau $ballon &
soon test -s accepted
step upgrade thermidor upgrade --yes /media/packages/2.deb --timeout 10m
touch enough
wait $!
lost=$(wc -l <accepted)
soon none_lost || true
cat refused declined
echo "figure connections $(cat refused waited | wc -l)"
echo "figure refused $(wc -l <refused)"
echo "figure wait $(sort -n waited | tail -1)"
echo "figure messages $(wc -l <accepted)"
echo "figure lost $lost"
thermidor status
nobody_noticed() {
  is '.services[0].state == "runs"'
  ! grep . refused || exit 1
  ! grep ': 5' declined || exit 1
  events=$(thermidor events)
  ! grep 'fails over' <<<"$events" || exit 1
  [ "$lost" = 0 ]
}
nobody_noticed
[ "$(wc -l <accepted)" -gt 20 ]

echo "bureau reboots while it runs mail"
soon is "$whole"
is '.services[0].active == "bureau"' || soon thermidor move mail bureau
soon is '.services[0] | .active == "bureau" and .state == "runs"'
rm enough
stream 10000 $salon $ballon &
say upgraded
soon is '.quorum and ([.radiators[] | select(.votes) | .name] == [.services[0].active])'
soon is "$whole"
touch enough
wait $!
soon none_lost
nobody_noticed
say finished
for address in $bureau $ballon; do hear "$address" checked; done
