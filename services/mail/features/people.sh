# shellcheck shell=bash disable=SC2154
# Accounts: their addresses, passwords, quotas and filters. Beside accounts, aliases and passwd the daemon may give:
#
# domains        the further domains
# addresses      ADDRESS MAILBOX,MAILBOX... in all domains; @DOMAIN is a catch-all
# app-passwords  ACCOUNT:HASH, any number for each account
# masters        NAME:HASH of those who may log in as ACCOUNT*NAME
# importers      the addresses from which they may, by IMAP; `host` is the radiator of this container
# quotas         ACCOUNT BYTES
# send-limits    ACCOUNT RECIPIENTS, for an hour; the account * stands for all others, and 0 for no limit
# managesieve    empty

# How often an account has lost a password since the container started. people/submission-policy says what that is for.
people_losses=0

people_configure() {
  people_addresses && people_passwords && people_masters && people_quotas && people_submission || return 1
  people_managesieve || return 1
  chgrp dovecot "$fresh"/passwd* && chmod 0640 "$fresh"/passwd*
}

people_addresses() {
  local domain
  if [ -e "$fresh/domains" ]; then
    while read -r domain; do add_to virtual_mailbox_domains "$domain"; done < "$fresh/domains"
  fi
  if [ -e "$fresh/addresses" ]; then
    # A mailbox leads to itself, or a catch-all would take its mail.
    awk 'FILENAME ~ /accounts$/ { $2 = $1 } !seen[$1]++' "$fresh/accounts" "$fresh/addresses" "$fresh/aliases" \
      > "$fresh/aliases.all" && mv "$fresh/aliases.all" "$fresh/aliases" || return 1
  fi
  # ADDRESS ACCOUNT,ACCOUNT...: who gets the mail of an address may send under it.
  awk '!seen[$1]++ { gsub(/@[^,]*/, "", $2); print }' "$fresh/accounts" "$fresh/aliases" > "$fresh/senders" || return 1
  # Not Dovecot, which looks an account up each time: nothing at all happens to open sessions.
  reloads Postfix accounts aliases
  chmod 0644 "$fresh/accounts" "$fresh/aliases" "$fresh/senders"
}

# A file of Dovecot's has one password for a name, so each account's Nth app password is in passwd-app-N.
people_passwords() {
  local file
  if [ -e "$fresh/app-passwords" ]; then
    awk -F: -v to="$fresh/passwd-app-" '{ print > (to (++count[$1])) }' "$fresh/app-passwords" || return 1
  fi
  for file in "$fresh"/passwd-app-*; do
    [ -e "$file" ] || continue
    cat >> "$fresh/dovecot.conf" <<END || return 1
passdb ${file##*/} {
  driver = passwd-file
  passwd_file_path = $current/${file##*/}
}
END
  done
}

# Whoever comes through the ingress has the address in its PROXY header. Only the radiator itself has that of the ingress.
people_masters() {
  local from
  [ -e "$fresh/masters" ] || return 0
  touch "$fresh/importers" && from=$(sed "s/^host\$/$ingress/; /^\$/d" "$fresh/importers" | paste -sd,) || return 1
  # Without importers the file is empty, but Dovecot's settings are the same: it need not read them again.
  awk -v from="$from" 'from != "" { print $0 "::::::allow_nets=" from }' "$fresh/masters" > "$fresh/passwd-masters" || return 1
  cat >> "$fresh/dovecot.conf" <<END
auth_master_user_separator = *
protocol imap {
  passdb masters {
    driver = passwd-file
    passwd_file_path = $current/passwd-masters
    master = yes
    result_success = continue
  }
}
END
}

# A quota is enforced when mail is offered and when a program stores some, never at delivery.
people_quotas() {
  local programs=/usr/share/thermidor/features/people percent
  [ -s "$fresh/quotas" ] || return 0
  awk -F '[ :]' 'NR == FNR { bytes[$1] = $2; next }
    $1 in bytes { $0 = $0 "userdb_quota_storage_size=" bytes[$1] } 1' \
    "$fresh/quotas" "$fresh/passwd" > "$fresh/limited" && mv "$fresh/limited" "$fresh/passwd" || return 1
  add_to thermidor_quota 'check_policy_service { unix:private/quota, timeout=20s, default_action=DUNNO }'
  echo "quota_time_limit = 1d" >> "$fresh/main.cf" || return 1
  echo "quota unix - n n - 0 spawn user=nobody argv=$programs/quota-policy" >> "$fresh/master.cf" || return 1
  # Only the first warning that applies is sent.
  for percent in 100 95 80; do
    cat >> "$fresh/dovecot.conf" <<END || return 1
quota Mailbox {
  quota_warning at-$percent {
    quota_storage_percentage = $percent
    execute quota-warning {
      args = $percent %{user | username}
    }
  }
}
END
  done
  cat >> "$fresh/dovecot.conf" <<END
mail_plugins {
  quota = yes
}
quota_storage_grace = 0
quota_status_overquota = FULL
namespace inbox {
  # More room, for programs that delete by copying there.
  mailbox Trash {
    quota_storage_percentage = 110
  }
}
protocol imap {
  mail_plugins {
    imap_quota = yes
  }
}
protocol lmtp {
  quota_enforce = no
}
service quota-status {
  executable = quota-status -p postfix
  inet_listener postfix {
    listen = 127.0.0.1
    port = 20340
  }
}
service quota-warning {
  executable = script $programs/quota-warning $(setting domain)
  user = vmail
  unix_listener quota-warning {
    user = vmail
  }
}
END
}

people_submission() {
  touch "$fresh/send-limits" "$fresh/domains" && chmod 0644 "$fresh/send-limits" "$fresh/domains" || return 1
  echo "smtpd_policy_service_policy_context = $people_losses" >> "$fresh/main.cf"
}

people_managesieve() {
  [ -e "$fresh/managesieve" ] || return 0
  cat >> "$fresh/dovecot.conf" <<'END'
protocols {
  sieve = yes
}
service managesieve-login {
  chroot =
  inet_listener sieve_proxy {
    port = 14190
    haproxy = yes
  }
}
END
}

# An account loses its sessions when it is gone or loses a password: somebody else may know that one.
people_follow() {
  local name names
  people_disable_left_filters || say "the filters of a removed account can't be switched off"
  if [ -z "$before" ]; then
    # Dovecot makes this folder only at its start, so it could not open ManageSieve later.
    install -d -m 0700 /run/dovecot/srv.managesieve-login || return 1
    install -d -m 0755 /run/password-losses && install -d -m 0770 -o nobody -g vmail "$state/people"
    return
  fi
  differs passwd app-passwords || return 0
  # Dovecot looks at a file of passwords once a second. Until then an old password would work, and a new one would not.
  sleep 1.2
  names=$({
    people_lost <(cut -d: -f1,2 "$before/passwd") <(cut -d: -f1,2 "$fresh/passwd")
    people_lost "$before/app-passwords" "$fresh/app-passwords"
  } | sort -u)
  [ -n "$names" ] || return 0
  people_count_loss || return 1
  for name in $names; do
    echo "$people_losses" > "/run/password-losses/.new" && mv "/run/password-losses/.new" "/run/password-losses/$name" || return 1
    if doveadm kick "$name"; then say "$name has lost a password, and so its sessions"; fi
  done
}

# Whoever reopens a mailbox must not have its new mail forwarded to the former owner. The scripts stay, but none is active.
people_disable_left_filters() {
  local active box accounts
  accounts=$'\n'$(< "$fresh/passwd") || return 1
  for active in "$state"/boxes/*/.dovecot.sieve; do
    box=${active%/*}
    if [[ ! -L $active && ! -e $active || $accounts == *$'\n'"${box##*/}":* ]]; then continue; fi
    if [ -L "$active" ]; then
      rm "$active"
    else
      install -d -m 0700 -o vmail -g vmail "$box/sieve" && mv -T --backup=numbered "$active" "$box/sieve/former.sieve"
    fi && sync "$box" || return 1
    say "${box##*/} is no account, so its filters were switched off"
  done
}

# Postfix serves each new session by a process that knows the new number, and each open one by a process that does not.
people_count_loss() {
  local pid
  people_losses=$((people_losses + 1))
  sed -i "s/^\(smtpd_policy_service_policy_context =\).*/\1 $people_losses/" "$fresh/main.cf" || return 1
  touch -d '10 seconds ago' "$fresh/main.cf" || return 1
  for pid in "${!child[@]}"; do
    if [ "${child[$pid]}" = Postfix ]; then kill -HUP "$pid"; fi
  done
}

# The first fields of the lines that only the old file has.
people_lost() { # old new
  [ -e "$1" ] || return 0
  awk -F: -v new="$2" 'BEGIN { while ((getline line < new) > 0) kept[line] } !($0 in kept) { print $1 }' "$1"
}
