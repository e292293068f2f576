# shellcheck shell=bash disable=SC2034
# What the programs of holding share: their folders, and a small SMTP client. They run as the user `held`.
set -u -o pipefail
export PATH=/usr/bin LC_ALL=C
umask 077

current=/run/thermidor/current
data=/srv/mail/holding
reply=''

# Gives a complete file its name, so that it survives a failover.
keep_file() { # file name
  sync "$1" && mv "$1" "$2" && sync "${2%/*}"
}

# Reads an answer; its last line is left in $reply. Fails unless it begins with the digit.
smtp_expect() { # digit
  local _
  for _ in {1..100}; do
    IFS= read -r -n 1000 -t 600 -u "$from_server" reply || { reply='no answer'; return 1; }
    reply=${reply//[^[:print:]]/}
    [ "${reply:3:1}" = - ] || break
  done
  [[ $reply == "$1"[0-9][0-9]* ]]
}

smtp_say() { # digit line
  printf '%s\r\n' "$2" >&"$to_server" || { reply='the connection broke'; return 1; }
  smtp_expect "$1"
}

# Connects to an address as socat names it. The connection ends with the subshell that has opened it.
smtp_open() { # address
  trap '' PIPE
  coproc SERVER { socat -T 600 - "$1" 2>&1; read -r -t 1 _; }
  exec {to_server}>&"${SERVER[1]}" {from_server}<&"${SERVER[0]}"
  smtp_expect 2
}

# Sends what a command prints as the message. If the command fails the message is not ended, and the caller must
# leave: the server then drops what it has.
smtp_data() { # command...
  smtp_say 3 DATA || return 1
  # shellcheck disable=SC1003
  "$@" | sed -e '$a\' | sed 's/^\./../; s/$/\r/' >&"$to_server" || { reply='the message was cut short'; return 1; }
  smtp_say 2 .
}
