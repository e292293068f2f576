#!/usr/bin/env bash
# Runs scripts/test on a small test program that fails in the way that FAILS names, and only the first time. `cargo` and
# the set-up are stand-ins; the logs are those of Rust's test runner.
set -euo pipefail
cd "$(dirname "$0")/.."
listed=$(grep -cvE '^(#|$)' tests/retried.txt || true)
if [ "$listed" -gt 5 ] || grep -vE '^(#|$|[a-z0-9_:]+: .{20})' tests/retried.txt; then
  echo "tests/retried.txt may list five tests, each with a reason"
  exit 1
fi
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
mkdir -p "$dir/cargo/bin" "$dir/scripts" "$dir/tests/tests/homes" "$dir/target/debug"
cp scripts/{test,one-test,timed-out} "$dir/scripts/"
ln -s /bin/true "$dir/scripts/setup"
ln -s /bin/true "$dir/target/debug/thermidor"
echo 'mail_tls::listed: it has a reason' >"$dir/tests/retried.txt"
cat >"$dir/homes.rs" <<'END'
fn fail_once(test: &str) {
    let fails = std::env::var("FAILS").unwrap();
    let Some(way) = fails.strip_prefix(test) else { return };
    if way != " always" && std::fs::File::create_new("failed").is_err() {
        return;
    }
    let late = "after 5 s still waiting for the home";
    match way {
        " wrong" => panic!("the answer is wrong"),
        " wrong after a wait" => { println!("{late}"); panic!("the answer is wrong") }
        " wrong and late" => { std::thread::spawn(|| panic!("the answer is wrong")).join().ok(); panic!("{late}") }
        " broken and late" => { println!("BROKEN PROMISE: a line is lost"); panic!("{late}") }
        " broken" => println!("BROKEN PROMISE: a line is lost"),
        " aborts" => std::process::abort(),
        _ => panic!("{late}"),
    }
}
mod mail_tls {
    #[test] fn listed() { super::fail_once("listed") }
    #[test] fn other() { super::fail_once("other") }
}
mod whole_demo {
    #[test] fn last() {}
}
END
rustc --edition 2021 --test "$dir/homes.rs" -o "$dir/homes"
cat >"$dir/cargo/bin/cargo" <<END
#!/bin/sh
echo '{"manifest_path":"$dir/tests/Cargo.toml","name":"homes","src_path":"","test":true},"features":[],"executable":"$dir/homes"}'
END
chmod +x "$dir/cargo/bin/cargo"

expect() { # how a test fails, the exit status, the last two lines
  local said status=0
  rm -f "$dir/tests/failed"
  said=$(env -u RESTIC FAILS="$1" LABS=1 CARGO_HOME="$dir/cargo" "$dir/scripts/test" long 2>&1) || status=$?
  if [ "$status" -ne "$2" ] || [ "$(tail -2 <<<"$said" | paste -sd'|')" != "$3" ]; then
    echo "scripts/test exited with $status where $1, and printed: $said"
    exit 1
  fi
}
none='0 retried after a time-out'
expect nothing 0 "$none|3 passed, 0 failed"
expect 'listed late' 0 '1 retried after a time-out: mail_tls::listed|3 passed, 0 failed'
expect 'listed always' 1 '1 retried after a time-out: mail_tls::listed|2 passed, 1 failed'
for way in 'other late' 'listed wrong' 'listed wrong after a wait' 'listed wrong and late'; do
  expect "$way" 1 "$none|2 passed, 1 failed"
done
expect 'listed aborts' 1 "$none|1 passed, 1 failed"
# No further test starts.
expect 'listed broken and late' 1 'the run ended at a broken promise|1 passed, 1 failed'
expect 'other broken' 1 'the run ended at a broken promise|2 passed, 1 failed'
