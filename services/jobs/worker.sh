#!/.thermidor/busybox sh
# shellcheck shell=dash
# The first process of a sandbox, which has no network. Standard input and output are the line to the job's manager, so
# the sandbox ends when that line or the daemon does. Tasks say on standard error when they begin and end.
kit=/.thermidor
exec 3>&2
# Until socat listens, the worker tries again each second.
"$kit/loader" --library-path "$kit/lib" "$kit/work_queue_worker" --single-shot --cores 1 --idle-timeout 5 \
  --min-backoff 1 --max-backoff 1 --password "$kit/password" --workdir /work 127.0.0.1 9123 >&2 </dev/null &
exec "$kit/loader" --library-path "$kit/lib" "$kit/socat" -b 65536 -t 0 TCP4-LISTEN:9123,bind=127.0.0.1,nodelay STDIO
