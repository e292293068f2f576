# shellcheck shell=bash disable=SC2154
# What the entrypoint offers to the features. Each features/NAME.sh is sourced once, and may define:
#
# NAME_configure  Prepares the folder $fresh, which has the daemon's files (root, 0600): sets their modes, and appends to
#                 main.cf, master.cf and dovecot.conf there. What it writes names files as $current/FILE. In main.cf the
#                 last value of a parameter counts. If it fails, the old configuration stays.
# NAME_follow     Called before Postfix and Dovecot start, and whenever $fresh has become $current. Starts, reloads or
#                 ends the feature's programs. $before is the previous folder, and empty at the start.
# NAME_stop       Called when the container stops, before the feature's programs get SIGTERM.
#
# A feature's data are in $state/NAME; $ingress is the address that the ingress dials from.

declare -A hangup=() added=() kept_command=() kept_pid=() kept_at=() kept_pause=()

say() { echo "thermidor: $*"; }

# Prints a value of the file `settings`.
setting() { # key
  local key value
  while IFS='=' read -r key value; do
    if [ "$key" = "$1" ]; then echo "$value"; fi
  done < "$fresh/settings"
}

# Whether one of these files is new, gone or changed. At the start all are new.
differs() { # file...
  local name
  [ -n "$before" ] || return 0
  for name in "$@"; do
    [ -e "$before/$name" ] || [ -e "$fresh/$name" ] || continue
    cmp -s "$before/$name" "$fresh/$name" || return 0
  done
  return 1
}

# Has Postfix or Dovecot read its configuration again if one of these files differs.
reloads() { # Postfix|Dovecot file...
  hangup[$1]+=" ${*:2}"
}

# Adds to the end of a list in main.cf.
add_to() { # parameter value...
  local value
  for value in "${@:2}"; do added[$1]+="${added[$1]:+, }$value"; done
}

# Leaves each parameter in main.cf once, since Postfix warns of a second value, with what was added to it.
merge_main_cf() {
  local name
  for name in "${!added[@]}"; do echo "$name += ${added[$name]}"; done | sort | awk '
    /^[ \t]*(#|$)/ { next }
    /^[ \t]/ { value[name] = value[name] $0; next }
    {
      name = $0; sub(/[ \t]*\+?=.*/, "", name)
      text = $0; sub(/^[^=]*=[ \t]*/, "", text)
      if (!(name in value)) order[++count] = name
      if ($2 == "+=" && value[name] != "") text = value[name] ", " text
      value[name] = text
    }
    END { for (n = 1; n <= count; n++) print order[n] " = " value[order[n]] }
  ' "$fresh/main.cf" - > "$fresh/main.cf.merged" && mv "$fresh/main.cf.merged" "$fresh/main.cf"
}

# Runs a program, and again whenever it ends. Does nothing if it runs with these arguments already.
keep_running() { # label command...
  local command
  printf -v command '%q ' "${@:2}"
  [ "${kept_command[$1]:-}" != "$command" ] || return 0
  end_running "$1"
  kept_command[$1]=$command kept_pause[$1]=0
  start_kept "$1"
}

# For keep_running: holds a program back while the greetings need the processors, for 3 s at most.
after_mail() { # command...
  local _
  for _ in {1..30}; do
    if [[ -e /run/dovecot/master.pid && (! -e $current/filter || -S /run/filter/rspamd/milter) ]]; then break; fi
    sleep 0.1
  done
  exec "$@"
}

is_running() { # label
  [ -n "${kept_pid[$1]:-}" ] && kill -0 "${kept_pid[$1]}" 2>/dev/null
}

signal_running() { # label signal
  if is_running "$1"; then kill "-$2" "${kept_pid[$1]}"; fi
}

# Ends these programs if they run, and waits for them: 5 s each, then they are killed.
end_running() { # label...
  local label _
  for label in "$@"; do signal_running "$label" TERM; done
  for label in "$@"; do
    for _ in {1..500}; do
      is_running "$label" || break
      sleep 0.01
    done
    signal_running "$label" KILL
    unset "kept_command[$label]" "kept_pid[$label]"
  done
}

start_kept() { # label
  eval "${kept_command[$1]} &"
  kept_pid[$1]=$! kept_at[$1]=$SECONDS
}

# Starts again what has ended. One that keeps ending waits longer each time, up to half a minute.
start_ended() {
  local label
  for label in "${!kept_command[@]}"; do
    is_running "$label" && continue
    if [ -n "${kept_pid[$label]:-}" ]; then
      wait "${kept_pid[$label]}"
      say "$label ended with $?: it is started again"
      unset "kept_pid[$label]"
      ((SECONDS - kept_at[$label] < 60)) || kept_pause[$label]=0
      kept_at[$label]=$((SECONDS + kept_pause[$label]))
      kept_pause[$label]=$((kept_pause[$label] < 15 ? kept_pause[$label] * 2 + 1 : 30))
    fi
    if ((SECONDS >= kept_at[$label])); then start_kept "$label"; fi
  done
}
