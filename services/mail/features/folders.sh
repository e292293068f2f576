# shellcheck shell=bash disable=SC2154
# With the daemon's file `dots-in-folders`, mail programs see `/` between the levels of a folder's name. On the disk a dot
# stays between them, and a dot within a level is `^2e`. A file of the same name on the volume says that the mailboxes
# have been adapted to that.

folders_configure() {
  [ -e "$fresh/dots-in-folders" ] || return 0
  cat >> "$fresh/dovecot.conf" <<END
mailbox_list_storage_escape_char = ^
namespace inbox {
  separator = /
}
END
}

folders_adapt() { # step...
  setpriv --reuid vmail --regid vmail --clear-groups /usr/share/thermidor/features/folders/adapt "$@"
}

folders_follow() {
  local adapted=$state/dots-in-folders
  if [ -e "$current/dots-in-folders" ]; then
    [ -e "$adapted" ] || { folders_adapt escape to-slashes && touch "$adapted"; }
  elif [ -e "$adapted" ]; then
    folders_adapt to-dots && rm "$adapted"
  fi
}

# A restore or an older image may have added folders whose names are not escaped. The pattern is UNESCAPED of
# `adapt`, and saves a start of Python each minute.
folders_escape() {
  [ -e "$current/dots-in-folders" ] || return 0
  if printf '%s\n' "$state"/boxes/*/Maildir/.* | grep -qP '\.~|\.\^(?![257]e)|(?<!\.)\^(?![25]e)'; then
    folders_adapt escape
  fi
}
