# Before a person's own rules. If another server refuses a forward, the notice from this one has the only copy, and the
# same rule would forward that too. Only a notice that was made here has no more than these two Received lines.
require ["comparator-i;ascii-numeric", "copy", "envelope", "fileinto", "relational"];

if allof (
  envelope :is "from" "",
  address :localpart :is "from" "MAILER-DAEMON",
  header :count "eq" :comparator "i;ascii-numeric" "received" "2",
  not header :matches "received" "from * by * (Postfix)*"
) {
  fileinto :copy "INBOX";
}
