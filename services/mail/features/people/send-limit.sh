# shellcheck shell=bash
# Counts the recipients in other domains to which an account writes, for submission-policy, sieve-sendmail and forwards.
#
# The counts are on the volume, so they move with the service. sent-ACCOUNT and sieve-ACCOUNT have a line TIME RECIPIENTS
# for each message of the last hour. refused-ACCOUNT has TIME LIMIT CLIENT of the first refusal in an hour, and the daemon
# reports it.

current=/run/thermidor/current
data=/srv/mail/people
# The programs run as different users.
umask 022

is_own_domain() { # domain
  local line
  while read -r line; do [ "$line" != "domain=$1" ] || return 0; done < "$current/settings"
  while read -r line; do [ "$line" != "$1" ] || return 0; done < "$current/domains"
  return 1
}

count_others() { # recipient...
  local recipient others=0
  for recipient in "${@,,}"; do is_own_domain "${recipient##*@}" || others=$((others + 1)); done
  echo "$others"
}

# Also a time ahead: the clock of the previous radiator may differ.
is_recent() { # time
  [[ $1 =~ ^[1-9][0-9]*$ ]] && ((EPOCHSECONDS - $1 < 3600 && $1 - EPOCHSECONDS < 3600))
}

store() { # file text
  rm -f "$data/new" && printf '%s' "$2" > "$data/new" && sync "$data/new" && mv -f "$data/new" "$data/$1" && sync "$data"
}

note_refusal() { # account limit client
  local at=''
  [ -n "$3" ] || return 0
  if [ -e "$data/refused-$1" ]; then read -r at _ < "$data/refused-$1"; fi
  is_recent "$at" || store "refused-$1" "$EPOCHSECONDS $2 $3"$'\n'
}

# Counts the recipients of a message if it may pass, and otherwise prints the refusal. Call it in a subshell: it takes a lock.
# Without a client the message is one that waits, whose refusal was reported before.
admit() { # sent-or-sieve account recipients client
  local file=$1-$2 account=$2 recipients=$3 name number limit=0 at count sent=0 kept=''
  while read -r name number; do
    if [ "$name" = "$account" ]; then limit=$number; break; fi
    if [ "$name" = '*' ]; then limit=$number; fi
  done < "$current/send-limits" || return 1
  ((limit > 0 && recipients > 0)) || return 0
  exec 3< "$data" && flock -w 60 3 && touch -a "$data/$file" || return 1
  while read -r at count; do
    if is_recent "$at"; then sent=$((sent + count)) kept+="$at $count"$'\n'; fi
  done < "$data/$file"
  if ((sent + recipients <= limit)); then
    store "$file" "$kept$EPOCHSECONDS $recipients"$'\n'
  elif ! note_refusal "$account" "$limit" "$4"; then
    return 1
  elif ((recipients > limit)); then
    echo "554 5.7.1 $account may write to $limit recipients an hour, and this message has $recipients"
  else
    # This closes the session. In an open one Postfix would refuse the next message for good, unless it came after RSET.
    echo "421 4.7.1 $account may write to $limit recipients an hour, and has written to $sent: try again later"
  fi
}
