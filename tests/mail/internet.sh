#!/bin/bash
# Makes the lab's client the router of two homes and the internet behind it. What it starts ends with the lab.
#
#   internet.sh HOME_ADDRESS FRIEND_ADDRESS [CLOCK_LIBRARY]
#   internet.sh                 only the servers, on the host of the lab's `Internet`
#
# The routers forward all ports to these addresses in the lab. With the lab's library the name server's clock is as far
# ahead as /run/clock says: it refuses an update that was signed at another time.
set -euo pipefail
here=$(dirname "$0")
home=${1:-} friend=${2:-}
net=203.0.113
mkdir -p /run/internet
cd /run/internet

# .10 is the home and .11 its friend; root.zone names the others.
for host in 20 21 22 23 24 25 30 40 53; do ip addr add "$net.$host/32" dev lo; done
[ -z "$home" ] || ip route add "$net.10/31" dev eth0 src "$net.20"
echo 1 >/proc/sys/net/ipv4/ip_forward
[ -z "$home" ] || nft -f - <<RULES
table ip router {
  map forwarded { type ipv4_addr : ipv4_addr; elements = { $net.10 : $home, $net.11 : $friend } }
  chain arriving { type nat hook prerouting priority -100; dnat to ip daddr map @forwarded; }
  chain own { type nat hook output priority -100; dnat to ip daddr map @forwarded; }
  chain outward {
    ip saddr $friend snat to $net.11
    ip saddr ${home%.*}.0/24 snat to $net.10
  }
  chain to_a_server { type nat hook input priority 100; ip daddr $net.0/24 jump outward; }
  chain to_a_home { type nat hook postrouting priority 100; ct status dnat jump outward; }
}
RULES

# One root for the ACME server, the relay and the old provider.
new_key=(-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 30)
openssl req -x509 "${new_key[@]}" -subj /CN=Internet -keyout root.key -out root.crt \
  -addext keyUsage=critical,keyCertSign 2>>openssl.log
openssl req -x509 "${new_key[@]}" -subj /CN=example.com -keyout server.key -out server.crt -CA root.crt -CAkey root.key \
  -addext basicConstraints=CA:FALSE -addext 'subjectAltName=DNS:*.example.com' 2>>openssl.log

cp "$here/root.zone" .
for domain in example.org example.net; do
  printf '@ 1 SOA ns.example.com. hostmaster 1 60 60 600 1\n@ 1 NS ns.example.com.\n' >"$domain.zone"
done
install -d -o nobody old

start() { # name, command...
  "${@:2}" >"$1.log" 2>&1 </dev/null &
}
start knot env LD_PRELOAD="${3:-}" knotd --config "$here/knot.conf"
start acme env HOME=/run/internet caddy run --config "$here/acme.json"
start old dovecot -F -c "$here/old-provider.conf"
start servers /usr/bin/python3 -B "$here/servers.py"

for server in 53/53 40/443 30/993 25/587; do
  until (exec 3<>"/dev/tcp/$net.$server") 2>/dev/null; do
    if [ "$SECONDS" -gt 60 ]; then
      echo "nothing listens at $net.$server" >&2
      tail -n 20 ./*.log >&2
      exit 1
    fi
    sleep 0.1
  done
done
