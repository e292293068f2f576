#!/bin/bash
# Keeps a table of numbered commits in the database DB, of the kind ENGINE: wal, delete (SQLite), postgres, mariadb or redis.
#   database serve
#   database commit FIRST LAST   commits each number by itself
#   database crash FIRST LAST    the same, but SQLite is then killed within a transaction, and leaves its log
#   database ledger              checks the database, and prints the number of commits, the first and the last
set -euo pipefail

sql() {
  case $ENGINE in
    postgres) psql --quiet --no-align --tuples-only --set ON_ERROR_STOP=1 --username postgres ;;
    mariadb) mariadb --batch --skip-column-names bank ;;
    *) sqlite3 -bail -cmd '.timeout 20000' "$DB" ;;
  esac
}

inserts() {
  seq --format "INSERT INTO commits VALUES (%.0f, '$(printf %0200d 0)');" "$1" "$2"
}

table='CREATE TABLE commits (n integer PRIMARY KEY, note text);'

serve() {
  case $ENGINE in
    postgres)
      install -d -m 700 -o postgres -g postgres "$DB"
      local as_postgres=(setpriv --reuid postgres --regid postgres --clear-groups)
      if [ ! -s "$DB/PG_VERSION" ]; then
        "${as_postgres[@]}" initdb --no-sync --locale=C --auth=trust --wal-segsize=1 "$DB"
        echo "$table" | "${as_postgres[@]}" postgres --single -D "$DB" postgres
        sync --file-system "$DB"
      fi
      exec "${as_postgres[@]}" postgres -D "$DB" -c unix_socket_directories=/run/postgresql
      ;;
    mariadb)
      local options=(--datadir="$DB" --user=mysql --innodb-log-file-size=4M --innodb-buffer-pool-size=16M)
      install -d -o mysql -g mysql /run/mysqld
      if [ ! -d "$DB" ]; then
        printf '%s\n' 'CREATE DATABASE bank;' 'USE bank;' "$table" >/tmp/bank.sql
        mariadb-install-db --skip-test-db --extra-file=/tmp/bank.sql "${options[@]}"
      fi
      exec mariadbd "${options[@]}"
      ;;
    redis) exec redis-server --dir "$DB" --appendonly yes --appendfsync always ;;
    # Like an app that connects for each request.
    *)
      [ -e "$DB" ] || echo "PRAGMA journal_mode = $ENGINE; $table" | sql
      trap exit TERM
      sleep infinity &
      wait
      ;;
  esac
}

case $1:$ENGINE in
  serve:*) serve ;;
  crash:wal | crash:delete)
    {
      inserts "$2" "$3"
      echo 'PRAGMA cache_size = 1; BEGIN; DELETE FROM commits;'
      inserts 100000 101000
      # shellcheck disable=SC2016
      echo '.system kill -9 $PPID'
    } | sql || [ -s "$DB-wal" ] || [ -s "$DB-journal" ]
    ;;
  commit:redis | crash:redis)
    seq --format 'RPUSH commits %.0f' "$2" "$3" | redis-cli | tail -n 1 | grep -qx "$3"
    # Its files get other names, unless the last rewrite is still running.
    redis-cli BGREWRITEAOF
    ;;
  ledger:redis)
    count=$(redis-cli -e LLEN commits)
    [ "$(redis-cli -e LRANGE commits 0 -1)" = "$(seq "$count")" ]
    echo "$count 1 $count"
    ;;
  commit:* | crash:*) inserts "$2" "$3" | sql ;;
  ledger:*)
    case $ENGINE in
      postgres) pg_amcheck --install-missing --heapallindexed --username postgres --table commits postgres ;;
      mariadb) [ "$(echo 'CHECK TABLE commits' | sql | cut -f 4)" = OK ] ;;
      *) [ "$(echo 'PRAGMA integrity_check' | sql)" = ok ] ;;
    esac
    echo 'SELECT count(*), min(n), max(n) FROM commits' | sql | tr '|\t' '  '
    ;;
esac
