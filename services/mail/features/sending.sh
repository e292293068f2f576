# shellcheck shell=bash disable=SC2154
# Verified TLS to other servers. master.cf starts the programs in sending/, which run only while mail leaves.

sending_follow() {
  [ -n "$before" ] || install -d -m 0700 -o nobody -g root "$state/tls-policies"
}
