# Before a person's own rules: decides whether the message is spam for this account, and keeps them from answering or
# forwarding it.
require ["copy", "fileinto", "mailbox", "vacation", "variables", "vnd.dovecot.execute", "vnd.dovecot.filter"];

if header :is "X-Spam" "Yes" {
  if header :matches "X-Spam-Verified-Sender" "*" {
    if execute "allowed-senders" ["has", "${1}"] { stop; }
  }
  if filter "mark-spam" {
    # A message gets one response at most. This one is suppressed, and leaves none for a later `vacation` or `reject`.
    vacation "";
    # Dovecot counts a skipped redirect as a delivery, so after a `discard` there would be no copy anywhere.
    if execute "redirects-and-discards" { fileinto :copy :create "Junk"; }
  } else {
    fileinto :create "Junk";
  }
}
