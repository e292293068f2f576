#!/bin/bash
# The entry point of the stand-ins: `stand-in ROLE [COMMAND...]`. Each role reads the variables and uses the folders that
# the image of its name does, as far as examples/apps/ needs them.
set -euo pipefail
role=$1
shift

become() { # user, command...
  exec setpriv --reuid "$1" --regid "$1" --clear-groups -- "${@:2}"
}

create_database() {
  local user=${POSTGRES_USER:-postgres}
  initdb --no-sync --locale=C --encoding=UTF8 --username="$user" --pwfile=<(echo "$POSTGRES_PASSWORD") --auth=trust
  echo 'host all all all scram-sha-256' >>"$PGDATA/pg_hba.conf"
  echo "listen_addresses = '*'" >>"$PGDATA/postgresql.conf"
  echo "CREATE DATABASE \"${POSTGRES_DB:-$user}\"" | postgres --single -F postgres
  sync --file-system "$PGDATA"
}

case $role in
  install)
    install -d -o postgres -g postgres /var/lib/postgresql/data /run/postgresql
    install -d -o redis -g redis /data
    install -d -o mosquitto -g mosquitto /mosquitto/{config,data,log}
    install -d /etc/dnsmasq.d /app/data /home/bitcoin/.bitcoin
    rm /etc/nginx/sites-enabled/default
    echo 'server { listen 80; root /usr/share/nginx/html; }' >/etc/nginx/conf.d/default.conf
    printf '%s\n' '[global]' 'error_log = /tmp/php-fpm.log' '[www]' 'listen = 9000' 'pm = static' \
      'pm.max_children = 2' 'clear_env = no' >/etc/php-fpm.conf
    ;;
  postgres)
    [ "$1" = postgres ] || exec "$@"
    if [ "$(id -u)" = 0 ]; then
      install -d -m 700 -o postgres -g postgres "$PGDATA"
      become postgres "$0" postgres "$@"
    fi
    [ -s "$PGDATA/PG_VERSION" ] || create_database
    exec "$@"
    ;;
  redis)
    chown redis /data
    become redis "$@" --protected-mode no
    ;;
  mosquitto)
    chown mosquitto /mosquitto/data
    exec "$@"
    ;;
  # It only reads from the stick, and tells the broker.
  zigbee)
    trap exit TERM
    head -c 1 /dev/ttyACM0 >/dev/null
    until mosquitto_pub -L "$ZIGBEE2MQTT_CONFIG_MQTT_SERVER/zigbee2mqtt/bridge/state" -r -m '{"state":"online"}'; do
      sleep 0.2
    done
    sleep infinity &
    wait
    ;;
  # It only appends hashes of hashes to a file.
  chain)
    trap exit TERM
    blocks=/home/bitcoin/.bitcoin/blocks
    touch "$blocks"
    while sleep 0.5; do
      block=$(tail -n 1 "$blocks" | sha256sum)
      echo "${block%% *}" >>"$blocks"
      sync --data "$blocks"
    done
    ;;
  *)
    echo "stand-in: there is no role $role" >&2
    exit 2
    ;;
esac
