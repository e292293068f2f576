require ["fileinto", "mailbox"];

if header :is "X-Spam-Flag" "YES" {
  fileinto :create "Junk";
  # If an earlier script has filed a copy there, that action alone would leave another for the inbox.
  discard;
}
