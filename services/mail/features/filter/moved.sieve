require ["vnd.dovecot.pipe", "copy", "imapsieve", "environment"];

if environment :is "imap.mailbox" "Junk" {
  pipe :copy "keep-lesson" ["spam"];
} elsif not environment :matches "imap.mailbox" ["Trash", "Trash.*", "Deleted *", "Junk*", "Spam"] {
  pipe :copy "keep-lesson" ["ham"];
}
