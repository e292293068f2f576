# shellcheck shell=bash disable=SC2154
# Calendars and contacts: Radicale, for the accounts that Dovecot knows. The file `calendars` switches it on.

calendars_configure() {
  [ -e "$fresh/calendars" ] || return 0
  cat >> "$fresh/dovecot.conf" <<'END'
service auth {
  unix_listener auth-calendars {
    mode = 0600
    user = radicale
  }
}
END
}

calendars_follow() {
  if [ ! -e "$fresh/calendars" ]; then
    end_running Radicale
    return
  fi
  install -d -m 0700 -o radicale -g radicale "$state/calendars" || return 1
  keep_running Radicale after_mail setpriv --reuid radicale --regid radicale --clear-groups \
    python3 -B /usr/share/thermidor/features/calendars/serve.py "$state/calendars" "$ingress"
}
