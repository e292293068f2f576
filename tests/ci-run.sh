#!/usr/bin/env bash
# Runs .ci/run with stand-ins for `make`, `git` and `rustc`: on a machine that has kept nothing, on one that has, and with tests,
# a demo, lints or long tests that fail. The parts of the long tests must take turns.
set -euo pipefail
cd "$(dirname "$0")/.."
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
mkdir -p "$dir/cargo/bin" "$dir/tree/.ci"
sed 's/^turns=.*/turns=5/' .ci/run >"$dir/tree/.ci/run"
cp --parents Cargo.lock Cargo.toml scripts/copy-libraries "$dir/tree/"
cat >"$dir/cargo/bin/make" <<'END'
#!/bin/sh
echo "make $*${PART:+ of $PART}: $(ls target/debug/build 2>/dev/null | xargs)"
mkdir -p target/debug/build/serde target/debug/build/thermidor-model
[ "$*" != "$FAILING" ]
END
printf '#!/bin/sh\necho rustc\n' >"$dir/cargo/bin/rustc"
cat >"$dir/cargo/bin/git" <<'END'
#!/bin/sh
echo "${COMMITS:-7}"
END
chmod +x "$dir"/cargo/bin/*

expect() { # the target that fails, the exit status, what `make test` finds built
  local said status=0
  rm -rf "$dir/tree/target"
  said=$(PART='' FAILING=$1 CARGO_HOME=$dir/cargo XDG_CACHE_HOME=$dir/cache bash "$dir/tree/.ci/run" 2>&1) || status=$?
  if [ "$status" -ne "$2" ] || ! grep -qx "make test: $3" <<<"$said" || ! grep -q '^make demo' <<<"$said"; then
    echo ".ci/run exited with $status where $1 fails, and printed: $said"
    exit 1
  fi
}
expect nothing 0 ''
expect nothing 0 serde
expect test 1 serde
expect '--assume-old=test test-all' 1 serde
expect demo 1 serde
expect lints 1 serde
expect 'test TIER=long' 1 serde

part() { # the count of commits, the machine's cache, the target that fails
  { COMMITS=$1 FAILING=${3:-nothing} CARGO_HOME=$dir/cargo XDG_CACHE_HOME=$dir/$2 bash "$dir/tree/.ci/run" || true; } |
    sed -n 's/^make test TIER=long of \([0-9]*\).*/\1/p'
}
is() { # what, the parts that ran, the expected ones
  [ "$(xargs <<<"$2")" = "$3" ] || { echo "$1 ran the parts $(xargs <<<"$2") instead of $3"; exit 1; }
}
is "new machines" "$(for commits in 3 4 5; do part $commits "new-$commits"; done)" "4 5 1"
is "one machine" "$(for run in {1..7}; do part $((run > 5 ? 3 : 0)) one; done)" "1 2 3 4 5 1 2"
is "a failing part" "$(part 5 one 'test TIER=long'; part 6 one; part 7 one)" "3 3 4"
