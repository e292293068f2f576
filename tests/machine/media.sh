#!/bin/bash
# The steps of docs/guides/media.md, and an inbox, with Linux's NFS server. The NAS and the radiator are one machine.
set -Eeuo pipefail
cd "$HOME"
trap 'echo "test failed at line $LINENO"; thermidor status; journalctl --no-pager -n 25 -u thermidor -u nfs-server' ERR
passed=0

holds() { passed=$((passed + 1)) && echo "test $1 ... ok ($SECONDS s)"; }
soon() { # command...: until it succeeds
  local end=$((SECONDS + 300))
  until "$@" >/tmp/last 2>&1; do
    [ "$SECONDS" -lt "$end" ] || { cat /tmp/last; return 1; }
    sleep 3
  done
}
says() { { thermidor "${@:2}" 2>&1 || true; } | tee /dev/stderr | grep "$1" >/dev/null; }
sees() { thermidor exec films -- cat "$1" </dev/null | grep -x "$2"; }
declare_films() { # further keys
  printf '%s\n' 'home: maison' 'radiators: { salon: { heats: room, power: 250 } }' \
    "apps: { films: { compose: ./films, size: 64m, $1 } }" >home.yaml
}

apt-get install --yes /media/1.deb >/dev/null
mkdir -p small/bin films /srv/films /srv/scans /mnt/films /mnt/scans
cp /bin/busybox small/bin/
for name in cat sleep; do ln -s busybox "small/bin/$name"; done
tar -C small -c . | docker import - small
head -c 80M /dev/zero >/srv/films/long
printf '/srv/%s 10.0.2.15(rw,no_root_squash,no_subtree_check)\n' films scans >/etc/exports
systemctl start nfs-server
cat >films/compose.yaml <<'YAML'
services:
  server: { image: small, init: true, command: sleep 9999, volumes: [ "./inbox:/inbox", "/mnt/films:/media:ro" ] }
YAML
thermidor init maison --radiator salon --slow 20

declare_films ""
soon says "no disk is mounted.*host:" apply home.yaml --dry-run
mount -t nfs4 10.0.2.15:/srv/films /mnt/films
soon says "on the NAS 10.0.2.15:/srv/films.*shared: true.*type: nfs.*size:" apply home.yaml --yes
holds offers_the_nas_before_a_larger_volume

declare_films "host: [ { path: /mnt/films, shared: true } ]"
soon thermidor apply home.yaml --yes
soon thermidor exec films -- sleep 0 </dev/null
echo first >/srv/films/new
soon sees /media/new first
holds sees_a_new_film_under_host

mount -t nfs4 10.0.2.15:/srv/scans /mnt/scans
echo letter >/srv/scans/letter.pdf
is_emptied() { thermidor cp --move /mnt/scans/. films:/inbox && [ ! -e /srv/scans/letter.pdf ]; }
soon is_emptied
sees /inbox/letter.pdf letter
holds empties_an_inbox_on_the_nas

umount /mnt/films
thermidor stop films
has_no_container() { [ -z "$(docker ps --quiet)" ]; }
soon has_no_container
thermidor start films
soon says "no file system mounted at /mnt/films" explain films
has_no_container
holds does_not_start_without_the_nas

cat >films/compose.override.yaml <<'YAML'
services:
  server: { volumes: [ "films:/media:ro" ] }
volumes:
  films: { driver_opts: { type: nfs, o: "addr=10.0.2.15,nfsvers=4,ro", device: ":/srv/films" } }
YAML
declare_films ""
soon thermidor apply home.yaml --yes
soon sees /media/new first
echo second >/srv/films/newer
soon sees /media/newer second
holds lets_the_engine_mount_the_nas
echo "test result: ok. $passed passed; 0 failed; 0 ignored; 0 measured; 0 filtered out"
