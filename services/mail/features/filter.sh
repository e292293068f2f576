# shellcheck shell=bash disable=SC2154
# Rspamd signs what leaves (`dkim`) and checks what comes (`spam_filter`). The daemon's file `filter` says which.

filter_files=/usr/share/thermidor/features/filter

filter_has() { # line
  [ -e "$fresh/filter" ] && grep -qx "$1" "$fresh/filter"
}

filter_configure() {
  [ -e "$fresh/filter" ] || return 0
  find "$fresh" \( -name filter -o -name 'dkim-*' \) -exec chgrp _rspamd {} + -exec chmod 0640 {} + || return 1
  add_to smtpd_milters unix:/run/filter/milter
  add_to non_smtpd_milters unix:/run/filter/milter
  cat >> "$fresh/main.cf" <<'END' || return 1
milter_default_action = tempfail
milter_command_timeout = 60s
milter_content_timeout = 120s
internal_mail_filter_classes = bounce
END
  # Only mail that did not come by SMTP has this name: no client's address can pass for the server itself.
  sed -i '/^cleanup /a\    -o milter_macro_daemon_name=thermidor-itself' "$fresh/master.cf" || return 1
  if filter_has spam_filter=yes; then cat "$filter_files/dovecot.conf" >> "$fresh/dovecot.conf"; fi
}

filter_follow() {
  local mode=signing resolver
  if ! filter_has spam_filter=yes; then end_running 'the learner' Redis 'the route to Spamhaus' Unbound; fi
  if [ ! -e "$fresh/filter" ]; then
    end_running Rspamd 'the way to Rspamd'
    return 0
  fi
  install -d -m 0755 /run/filter || return 1
  resolver=$(sed -n 's/^resolver=//p' "$fresh/filter")
  if filter_has spam_filter=yes; then
    mode=checking
    install -d -m 0750 -o redis -g _rspamd /run/filter/redis || return 1
    [ -p /run/filter/bell ] || { mkfifo -m 0600 /run/filter/bell && chown vmail /run/filter/bell; } || return 1
    keep_running Redis "$filter_files/run-redis"
    keep_running 'the learner' "$filter_files/learn"
    keep_running Unbound "$filter_files/resolver" forward "$resolver"
    keep_running 'the route to Spamhaus' "$filter_files/resolver" route "$resolver"
    resolver=127.0.0.1:20053
  fi
  keep_running Rspamd "$filter_files/run-rspamd" "$mode" "$resolver"
  # While Rspamd starts, a client waits here. Postfix alone would turn it away, and a phone would show an error.
  keep_running 'the way to Rspamd' socat -b 65536 \
    UNIX-LISTEN:/run/filter/milter,fork,unlink-early,backlog=128,user=postfix,mode=600,su=_rspamd \
    UNIX-CONNECT:/run/filter/rspamd/milter,retry=2500,interval=0.01
}

# Redis looks for signals only once a second. The command syncs its log too.
filter_stop() {
  if is_running Redis; then timeout 1 redis-cli -s /run/filter/redis/socket shutdown; fi
}
