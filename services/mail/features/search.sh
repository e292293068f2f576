# shellcheck shell=bash disable=SC2154
# The search index. The file `no-search-index` switches it off.

search_configure() {
  [ ! -e "$fresh/no-search-index" ] || return 0
  if ! sha256sum --check --status /usr/share/thermidor/features/search/checked-plugins; then
    say "the search index does not work with this version of Dovecot, so each search reads the messages"
    touch "$fresh/no-search-index"
    return
  fi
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
!include /usr/share/thermidor/features/search/dovecot.conf
fts_solr_url = http://dovecot:$password@127.0.0.1:20350/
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
