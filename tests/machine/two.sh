#!/bin/bash
# From two bare machines to mail, as the README describes it, and an upgrade of both. `scripts/machine pair` starts this
# on salon and on bureau. /media has the packages of tests/packages.sh, and the mail image: there is no internet here.
# A line `step NAME SECONDS` follows each step.
set -euo pipefail
export DEBIAN_FRONTEND=noninteractive
cd "$HOME"
salon=10.0.2.15

step() { # name, command...
  local name=$1 began=$SECONDS
  shift
  "$@"
  echo "step $name $((SECONDS - began))"
}

# The machines tell each other how far they are, as a person would carry a token from one to the other.
say() { echo "${2:-}" >"said/$1"; } # name, text
hear() { until timeout 20 busybox wget -q -O - "http://$1:8000/$2" 2>/dev/null; do sleep 2; done; } # address, name
mkdir said
busybox httpd -p 8000 -h said

on_failure() {
  thermidor status || true
  journalctl --no-pager --lines 60 --unit 'thermidor*'
  say finished failed
  say joined failed
  sleep 10
}
trap '[ $? -eq 0 ] || on_failure' EXIT

if [ "$(hostname)" = bureau ]; then
  sed -i "s/$salon/10.0.2.16/" /etc/systemd/network/lan.network
  systemctl restart systemd-networkd
fi
grep PRETTY_NAME /etc/os-release
docker load --input /media/mail.tar
say ready
hear $salon ready >/dev/null
hear 10.0.2.16 ready >/dev/null

step install apt-get install --yes /media/packages/1.deb
if [ "$(hostname)" = bureau ]; then
  read -r -a join < <(hear $salon token)
  step join "${join[@]}"
  say joined
  [ "$(hear $salon finished)" != failed ]
  [ "$(dpkg-query --show --showformat='${Version}' thermidor)" = 2.0 ]
  say checked
  sleep 10
  exit
fi

# Without KVM a machine needs about twenty times as long for everything.
init() { say token "$(thermidor init maison --slow 20)"; }
step init init
[ "$(hear 10.0.2.16 joined)" != failed ]
add_mail() { thermidor add mail --domain maison.example --account marie --yes | tee added; }
step add add_mail
tail -1 added | grep '^marie@maison.example: IMAP 10.0.2.1[56] port 993'
thermidor status -o json | jq -e '[.volumes[0].replicas[] | select(.in_sync)] | length == 2'

step upgrade thermidor upgrade /media/packages/2.deb --timeout 10m
thermidor status -o json | jq -e '.services[0].state == "runs"'
thermidor status
say finished
hear 10.0.2.16 checked >/dev/null
