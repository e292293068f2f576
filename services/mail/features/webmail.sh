# shellcheck shell=bash disable=SC2154
# Webmail: Roundcube, under PHP-FPM and lighttpd. The file `webmail` switches it on.

webmail_configure() {
  [ -e "$fresh/webmail" ] || return 0
  # Roundcube dials from this address, and names its client's.
  echo 'login_trusted_networks = 127.0.0.80' >> "$fresh/dovecot.conf" || return 1
  [ ! -e "$fresh/managesieve" ] || return 0
  cat >> "$fresh/dovecot.conf" <<'END'
protocols {
  sieve = yes
}
service managesieve-login {
  chroot =
  inet_listener sieve {
    listen = 127.0.0.1
  }
}
END
}

webmail_follow() {
  local run
  if [ ! -e "$fresh/webmail" ]; then
    end_running lighttpd PHP
    return
  fi
  install -d -m 0700 -o roundcube -g roundcube "$state/webmail" /run/webmail || return 1
  run=(setpriv --reuid roundcube --regid roundcube --clear-groups /usr/share/thermidor/features/webmail/run)
  keep_running PHP after_mail "${run[@]}" php "$(setting message_max_bytes)"
  keep_running lighttpd "${run[@]}" lighttpd "$(setting message_max_bytes)" "$ingress"
}
