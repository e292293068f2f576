# shellcheck shell=bash disable=SC2154
# The search index. The file `no-search-index` switches it off.

search_configure() {
  [ ! -e "$fresh/no-search-index" ] || return 0
  [ -e /run/search/dovecot.conf ] || search_draw_password || return 1
  echo '!include /run/search/dovecot.conf' >> "$fresh/dovecot.conf"
}

# Other users of the container can reach the port, but can't read these files. Only IMAP loads the plugin: a delivery
# has nothing to do with the index.
search_draw_password() (
  umask 027
  password=$SRANDOM$SRANDOM$SRANDOM$SRANDOM
  install -d -m 0755 /run/search && install -d -m 0700 -o vmail -g vmail /run/search/work || exit 1
  printf 'dovecot:%s' "$password" > /run/search/login || exit 1
  cat > /run/search/dovecot.conf <<END || exit 1
protocol imap {
  mail_plugins {
    fts = yes
    fts_solr = yes
  }
}
fts solr {
}
fts_solr_url = http://dovecot:$password@127.0.0.1:20350/
fts_search_read_fallback = yes
fts_solr {
  http_client_request_max_attempts = 1
  http_client_request_timeout = 10s
}
# The plugin demands a language, and does not use it.
language en {
  default = yes
}
END
  chgrp vmail /run/search/login /run/search/dovecot.conf
)

search_follow() {
  local index=$state/.thermidor-cache/search
  if [ -e "$fresh/no-search-index" ]; then
    end_running 'the search index'
    rm -rf "$index" &
    return 0
  fi
  keep_running 'the search index' after_mail setpriv --reuid vmail --regid vmail --clear-groups \
    python3 -BS /usr/share/thermidor/features/search/solr_server.py
  install -d -m 0700 -o vmail -g vmail "$index"
}
