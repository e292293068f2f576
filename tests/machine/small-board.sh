#!/bin/bash
# A machine as people have one: ufw is on, and the kernel limits no memory, as on Raspberry Pi OS. It runs the tests of
# fence and guard with control groups of version 2, and then a home with the web page and a job.
# shellcheck disable=SC2016
set -Eeuo pipefail
cd "$HOME"
trap 'echo "test failed at line $LINENO"; thermidor status; journalctl --no-pager -n 25 -u thermidor' ERR
passed=0

holds() { passed=$((passed + 1)) && echo "test $1 ... ok ($SECONDS s)"; }
soon() { # command...: until it succeeds
  local end=$((SECONDS + 600))
  until "$@" >/tmp/last 2>&1; do
    [ "$SECONDS" -lt "$end" ] || { cat /tmp/last; return 1; }
    sleep 3
  done
}
problem() { thermidor status -o json | jq -er ".verdict.problems[] | select(.code == \"$1\") | .text, .hint"; }
advice() { problem "$1" | sed -n 's/[^`]*`\([^`]*\)`.*/\1/p'; }
is_green() { thermidor status -o json | jq -e '.verdict.level == "good"'; }
as_client() { ip netns exec client curl --silent --show-error --fail --max-time 20 "$@"; }

[ "$(stat -fc %T /sys/fs/cgroup)" = cgroup2fs ]
if grep -w memory /sys/fs/cgroup/cgroup.controllers; then false; fi
# The tests of the guard use the real length of a lease, so nothing else may be starting.
soon docker info
/media/fence-tests --test-threads 1
# The one that is skipped needs Python.
/media/machine-tests guard:: --test-threads 1 --skip a_process_is_stuck_dying

ufw --force enable
ip netns add client
ip link add client type veth peer name lan netns client
ip address add 192.168.77.1/24 dev client
ip link set client up
ip -n client address add 192.168.77.2/24 dev lan
ip -n client link set lan up
ip -n client route add default via 192.168.77.1

apt-get install --yes /media/1.deb >/dev/null
docker load --input /media/images.tar
mkdir -p small/bin small/www
cp /bin/busybox small/bin/
for name in sh httpd; do ln -s busybox "small/bin/$name"; done
echo hello >small/www/index.html
tar -C small -c . | docker import - small
thermidor init maison --radiator salon --slow 20 2>&1 | tee init.log
grep /boot/firmware/cmdline.txt init.log
grep 'ufw allow 7470:7471,7500:7599/tcp' init.log
cat >home.yaml <<'YAML'
home: maison
radiators: { salon: { heats: room, power: 250 } }
services:
  jobs: { recipe: jobs, volumes: [ "jobs:/srv/jobs" ] }
  site: { image: small, command: [ httpd, -f, -p, "80", -h, /www ], ports: [ "8080:80" ], stop_grace_period: 1s }
volumes: { jobs: { size: 256m } }
YAML
soon thermidor apply home.yaml --yes
soon curl --fail http://10.0.2.15:8080/
thermidor page >/dev/null
is_named() { problem firewall | grep 'closes TCP 7472, .*8080'; }
soon is_named
if as_client http://10.0.2.15:8080/; then false; fi
sh -c "$(advice firewall)"
soon is_green
as_client http://10.0.2.15:8080/ | grep -x hello
holds ufw_is_a_problem_until_the_advice_is_followed

token=$(thermidor page token test --role read | grep -oE '[A-Za-z0-9_-]{30,}')
soon as_client --header "Authorization: Bearer $token" http://10.0.2.15:7472/api/v1/status
jq -e '.home == "maison"' /tmp/last
[ "$(ps -o user= -p "$(pgrep -f 'thermidor page-process')")" = nobody ]
holds the_page_runs_without_privileges

thermidor job run small --anyway --memory 64m --disk 32m -- sh -c 'echo done >out/result'
job_is_done() { thermidor job ls -o json | jq -e '.items[-1].done == 1'; }
soon job_is_done
thermidor job get 1 result
grep -x 'done' result/1/result
holds a_job_runs_without_a_memory_limit

nft flush ruleset
soon problem no-way-out
sh -c "$(advice no-way-out)"
soon is_green
iptables --table nat --list-rules | grep 'br-thm.* MASQUERADE'
holds missing_rules_of_docker_are_a_problem_until_the_advice_is_followed
echo "test result: ok. $passed passed; 0 failed; 0 ignored; 0 measured; 0 filtered out"
