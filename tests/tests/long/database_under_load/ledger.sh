#!/bin/sh
# Writes to the SQLite databases FIRST and SECOND in turn, without a break. Each transaction raises a database's counter
# and moves money between its accounts, so the money stays the same and SECOND is at most one transaction behind.
# Before it writes, it records in /tmp/opened what it has found.
set -eu

create() { # file, journal mode
  [ ! -e "$1" ] || return 0
  rm -f "$1".new*
  sqlite3 -bail "$1.new" "
    CREATE TABLE counter (n);
    INSERT INTO counter VALUES (0);
    CREATE TABLE accounts (id INTEGER PRIMARY KEY, money, note);
    CREATE INDEX notes ON accounts (note);
    INSERT INTO accounts SELECT value, 0, randomblob(200) FROM generate_series(0, 1999);
    CREATE TRIGGER transfer AFTER UPDATE ON counter BEGIN
      UPDATE accounts SET money = money - new.n, note = randomblob(200) WHERE id = new.n * 7 % 2000;
      UPDATE accounts SET money = money + new.n, note = randomblob(200) WHERE id = new.n * 997 % 2000;
    END;
    PRAGMA journal_mode = $2;" >/dev/null
  mv "$1.new" "$1"
}

create "$FIRST" WAL
create "$SECOND" DELETE
for file in "$FIRST" "$SECOND"; do
  sqlite3 "$file" 'PRAGMA integrity_check; SELECT sum(money) FROM accounts; SELECT n FROM counter' 2>&1 || true
done >/tmp/opening
mv /tmp/opening /tmp/opened

trap exit TERM
{
  echo ".timeout 20000"
  echo "ATTACH '$SECOND' AS second; PRAGMA main.synchronous = $SYNCHRONOUS; PRAGMA second.synchronous = $SYNCHRONOUS;"
  echo "UPDATE second.counter SET n = n + 1 WHERE n < (SELECT n FROM main.counter);"
  yes "UPDATE main.counter SET n = n + 1; UPDATE second.counter SET n = n + 1;"
} | sqlite3 -bail "$FIRST" &
wait $!
