#!/usr/bin/env bash
# Runs scripts/test, with the real nextest, on a small crate whose first test fails in the way that FAILS names, and only
# the first time. The set-up and the lab are stand-ins.
set -euo pipefail
cd "$(dirname "$0")/.."
nextest=$(scripts/program cargo-nextest)
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
mkdir -p "$dir"/{.config,scripts,tests,target/debug}
cp scripts/{test,one-test} "$dir/scripts/"
ln -s /bin/true "$dir/scripts/setup"
ln -s /usr/bin/env "$dir/scripts/with-locked-program"
ln -s /bin/true "$dir/scripts/schemathesis"
ln -s /bin/true "$dir/target/debug/thermidor"
printf '#!/bin/sh\necho %s\n' "$nextest" >"$dir/scripts/program"
printf '#!/bin/sh\nshift\nexec "$@"\n' >"$dir/scripts/with-images"
chmod +x "$dir"/scripts/{program,with-images}
sed '/^# These run alone/,$d; s/^test-threads = .*/test-threads = 1/' .config/nextest.toml >"$dir/.config/nextest.toml"
printf '[package]\nname = "thermidor-tests"\nedition = "2021"\n[workspace]\n' >"$dir/Cargo.toml"
cat >"$dir/tests/it.rs" <<'END'
mod long {
    #[test]
    fn a_first() {
        if std::fs::File::create_new("failed").is_err() {
            return;
        }
        match std::env::var("FAILS").unwrap().as_str() {
            "wrong" => panic!("the question\nCaused by:\n    0: the answer is wrong"),
            "broken" => println!("BROKEN PROMISE: a line is lost"),
            "aborts" => {
                println!("the cause");
                std::process::abort()
            }
            _ => {}
        }
    }
    #[test]
    fn b_second() {}
}
END

expect() { # how the test fails, the exit status, the last line, a text of the output
  local said status=0
  rm -f "$dir/failed"
  said=$(env -u RESTIC -u PART -u CARGO_TARGET_DIR FAILS="$1" "$dir/scripts/test" long 2>&1) || status=$?
  if [ "$status" -ne "$2" ] || [ "$(tail -1 <<<"$said")" != "$3" ] || ! grep -q "$4" <<<"$said"; then
    echo "scripts/test exited with $status where a test is $1, and printed: $said"
    exit 1
  fi
}
expect right 0 '2 passed, 0 failed' b_second
expect wrong 1 '1 passed, 1 failed' '|     0: the answer is wrong'
expect aborts 1 '1 passed, 1 failed' '| the cause'
# No further test starts.
expect broken 1 '0 passed, 1 failed' 'the run ended at a broken promise'
