require ["vnd.dovecot.pipe", "vnd.dovecot.execute", "copy", "imapsieve", "environment", "variables"];

if environment :is "imap.mailbox" "Junk" {
  pipe :copy "keep-lesson" ["spam"];
  if address :matches "From" "?*@?*" { execute "allowed-senders" ["remove", "${0}"]; }
} elsif environment :matches "imap.mailbox" [
  # Any other folder may be a mail program's trash. Some programs archive by year or month.
  "INBOX", "Archive", "Archive?20??", "Archive?20???20??-??"
] {
  pipe :copy "keep-lesson" ["ham"];
  if address :matches "From" "?*@?*" { execute "allowed-senders" ["add", "${0}"]; }
}
