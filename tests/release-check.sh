#!/usr/bin/env bash
# Runs scripts/release-check in a small repository, with stand-ins for `make` and `scripts/test`.
set -euo pipefail
cd "$(dirname "$0")/.."
unset KILLS THERMIDOR_TIE_CUTS
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
mkdir -p "$dir"/{bin,tree/scripts,tree/tests/released/abc1234}
cp scripts/release-check "$dir/tree/scripts/"
cat >"$dir/bin/make" <<'END'
#!/bin/sh
echo "$*${PART:+ of $PART}${FROM:+ from $FROM}${KILLS:+ with $KILLS}${THERMIDOR_TIE_CUTS:+ with $THERMIDOR_TIE_CUTS}" >>../ran
[ "$*" != "${BREAK_AT:-}" ] || kill -TERM "$(cat ../pid)"
[ "$*" != "${FAILING:-}" ]
END
chmod +x "$dir/bin/make"
cp "$dir/bin/make" "$dir/tree/scripts/test"
cd "$dir/tree"
echo target >.gitignore
commit() { git add . && git -c user.name=test -c user.email=test@localhost commit --quiet --allow-empty --message test; }
git init --quiet --initial-branch main
commit

expect() { # the exit status, how many parts run, a line of the output, arguments...
  local said status=0
  : >../ran
  said=$(PATH=$dir/bin:$PATH sh -c 'echo $$ >../pid; exec scripts/release-check "$@"' sh "${@:4}" 2>&1) || status=$?
  if [ "$status" -ne "$1" ] || [ "$(wc -l <../ran)" -ne "$2" ] || ! grep -qE "$3" <<<"$said"; then
    echo "release-check ${*:4} exited with $status after $(wc -l <../ran) parts, and printed: $said"
    exit 1
  fi
}
expect 1 0 '^faults +not run$' table
all=$({ scripts/release-check table || true; } | grep -c 'not run')
BREAK_AT=demo expect 130 4 '^demo +not run$'
FAILING=faults expect 1 $((all - 3)) '^faults +FAILED'
grep -qx 'test TIER=upgrade from abc1234' ../ran
grep -qx 'faults whatever_fails with 200' ../ran
grep -qx 'long breaks_the_tie with 50' ../ran
grep -qx 'installs amd64' ../ran
expect 0 1 '^[0-9a-f]+ can be released'
expect 0 0 'can be released'
expect 0 4 'can be released' mutants test
expect 2 0 'there is no part' fault
touch changed
expect 2 0 'commit your changes'
expect 0 1 '^faults +passed +[0-9a-f]+\+changes' faults
commit
expect 1 0 '^demo +not run \(passed before\)' table
