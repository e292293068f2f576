# shellcheck shell=bash disable=SC2154
# Accounts and their addresses.

people_configure() {
  chmod 0644 "$fresh/accounts" "$fresh/aliases" && chgrp dovecot "$fresh/passwd" && chmod 0640 "$fresh/passwd" || return 1
  # Who may send under an address: the account itself, or that which an alias leads to.
  sed 's/@[^@ ]*$//' "$fresh/accounts" "$fresh/aliases" > "$fresh/senders" || return 1
  # Not Dovecot, which looks an account up each time: nothing at all happens to open sessions.
  reloads Postfix accounts aliases
}

# Accounts that are gone lose their sessions.
people_follow() {
  local name still
  [ -n "$before" ] || return 0
  still=$'\n'$(< "$fresh/passwd")
  while IFS=':' read -r name _; do
    [[ $still == *$'\n'"$name:"* ]] && continue
    if doveadm kick "$name"; then say "$name is gone, and so are its sessions"; fi
  done < "$before/passwd"
}
