#!/bin/bash
# Runs steering.py in a container of the mail image: steering.sh IMAGE
set -eu
folder=$(mktemp -d)
trap 'rm -r "$folder"' EXIT
printf '. 60 NS ns.\nns. 60 A 127.0.0.3\n' >"$folder/root.hints"
echo 'nameserver 127.0.0.2' >"$folder/resolv.conf"
chmod 0644 "$folder"/*
docker run --rm --interactive --init --pull=never --network=none --read-only --security-opt=no-new-privileges \
  --cap-drop=ALL --cap-add={CHOWN,DAC_OVERRIDE,FOWNER,KILL,NET_BIND_SERVICE,SETGID,SETUID} \
  --tmpfs={/run,/tmp,/srv/mail,/etc/thermidor} --env=THERMIDOR_INGRESS=127.0.0.1 \
  --volume="$folder/root.hints:/usr/share/dns/root.hints:ro" --volume="$folder/resolv.conf:/etc/resolv.conf:ro" \
  --entrypoint=python3 "$@" - <"$(dirname "$0")/steering.py" >&2
