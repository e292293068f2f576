require ["vnd.dovecot.pipe", "vnd.dovecot.execute", "copy", "imapsieve", "environment", "variables"];

if environment :is "imap.mailbox" "Junk" {
  pipe :copy "keep-lesson" ["spam"];
  if address :matches "From" "?*@?*" { execute "allowed-senders" ["remove", "${0}"]; }
} elsif not environment :matches "imap.mailbox" [
  # Some mail programs make their own folders for trash and spam.
  "Trash", "Trash.*", "Trash/*", "Deleted *", "Junk.*", "Junk/*", "Junk *mail", "Spam"
] {
  pipe :copy "keep-lesson" ["ham"];
  if address :matches "From" "?*@?*" { execute "allowed-senders" ["add", "${0}"]; }
}
