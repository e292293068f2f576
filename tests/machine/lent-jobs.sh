#!/bin/bash
# A friend's tasks under gVisor, with systemd and control groups of version 2. Both homes share one machine: maison is the
# package's and has the jobs; alpes only lends, so it needs only a daemon.
# shellcheck disable=SC2016
set -Eeuo pipefail
cd "$HOME"
trap 'echo "test failed at line $LINENO"; thermidor job ls; alpes status; journalctl --no-pager -n 25 -u alpes -u docker' ERR
passed=0

alpes() { THERMIDOR_RUN=/run/alpes thermidor --data /var/lib/alpes "$@"; }
holds() { passed=$((passed + 1)) && echo "test $1 ... ok ($SECONDS s)"; }
soon() { # command...: until it succeeds
  local end=$((SECONDS + 600))
  until "$@" >/tmp/last 2>&1; do
    [ "$SECONDS" -lt "$end" ] || { cat /tmp/last; return 1; }
    sleep 3
  done
}
job_is() { thermidor job ls -o json | jq -e ".items[-1] | $1"; }
at_alpes() { thermidor job run small --at alpes --memory 128m --disk 32m -- sh -c "$1"; }
has_said() { alpes status | grep "$1"; }

[ "$(stat -fc %T /sys/fs/cgroup)" = cgroup2fs ]
apt-get install --yes /media/1.deb >/dev/null
docker load --input /media/images.tar
mkdir -p small/bin
cp /bin/busybox small/bin/
for name in sh cat dd nc id dmesg; do ln -s busybox "small/bin/$name"; done
tar -C small -c . | docker import - small

thermidor init maison --radiator salon --slow 20
cat >home.yaml <<'YAML'
home: maison
radiators: { salon: { heats: room, power: 250 } }
services:
  jobs: { recipe: jobs, volumes: [ "jobs:/srv/jobs" ] }
  vault: { recipe: vault, settings: { lend: 16m, addresses: [ 10.0.2.15 ] }, volumes: [ "vault:/srv/vault" ] }
volumes: { jobs: { size: 256m }, vault: { size: 64m } }
YAML
soon thermidor apply home.yaml --yes
alpes init alpes --radiator chalet --slow 20 --listen 10.0.2.15:7480
systemd-run --unit alpes --setenv THERMIDOR_RUN=/run/alpes thermidor --data /var/lib/alpes run --listen 10.0.2.15:7480
cat >alpes.yaml <<'YAML'
home: alpes
radiators:
  chalet:
    heats: room
    power: 250
    sensor: { simulated: { start: 15, loss_w_per_k: 0.1, capacity_kj_per_k: 1000000, outdoor: 15 } }
    comfort: { target: 20 }
jobs: { for: { maison: { kwh_a_month: 5, memory: 192m, disk: 1g } } }
YAML
soon alpes apply alpes.yaml --yes
soon thermidor job ls
soon alpes friend accept "$(thermidor friend invite --no-wait | head -1)" 10.0.2.15 --yes
thermidor friend confirm alpes --yes
soon has_said "no gVisor"
holds refuses_without_gvisor

install /media/runsc /usr/bin/runsc
runsc install --runtime=thermidor -- --network=none
systemctl reload docker
at_alpes 'dmesg >out/kernel; id -u >out/user; ! nc 10.0.2.15 7746 </dev/null'
soon job_is '.done == 1'
thermidor job get 1 result
grep gVisor result/1/kernel
grep -x 5010 result/1/user
holds runs_under_gvisor_without_root_or_network

# One large read: without KVM, thousands of system calls take minutes under gVisor.
at_alpes 'dd if=/dev/zero of=/dev/null bs=512M count=1'
soon job_is '.failure | contains("memory")'
holds fails_when_its_memory_is_full

at_alpes 'while :; do :; done'
soon job_is '.running == 1'
quota_is_least() { grep -x '2000 100000' /sys/fs/cgroup/system.slice/system-thermidor.app.*.slice/cpu.max; }
alpes target chalet 10
soon quota_is_least
job_is '.energy.core_s > 0'
holds is_throttled_in_a_warm_room

systemctl kill --signal KILL alpes
has_no_sandbox() { [ -z "$(docker ps --quiet --filter label=thermidor.sandbox)" ]; }
soon has_no_sandbox
holds ends_with_the_daemon
echo "test result: ok. $passed passed; 0 failed; 0 ignored; 0 measured; 0 filtered out"
