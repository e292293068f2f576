#!/bin/bash
# Starts the mail image's Postfix and Dovecot with those defaults of docker-mailserver that cost time: LMTP into Maildir
# with Sieve, a counted quota that Postfix asks about, and Dovecot's own `mail_fsync`. tests/bench/DESIGN.md says what is left out.
set -eu
install -m 0640 -g dovecot /etc/thermidor/current/{passwd,tls.crt,tls.key} /etc/dovecot/
install -d -o vmail -g vmail /srv/mail/boxes
install -d /srv/mail/queue

rm -f /etc/postfix/main.cf /etc/postfix/master.cf /etc/dovecot/dovecot.conf
cp /usr/share/postfix/master.cf.dist /etc/postfix/master.cf
cat >/etc/postfix/main.cf <<'END'
compatibility_level = 2
maillog_file = /dev/stdout
queue_directory = /srv/mail/queue
myhostname = mail.maison.example
mydestination =
alias_maps =
smtpd_peername_lookup = no
smtpd_helo_required = yes
smtpd_relay_restrictions = defer_unauth_destination
smtpd_recipient_restrictions = reject_non_fqdn_helo_hostname, check_policy_service inet:127.0.0.1:65265
virtual_mailbox_domains = maison.example
virtual_mailbox_maps = inline:{marie@maison.example=marie}
virtual_transport = lmtp:unix:/run/dovecot/lmtp
END
postconf -F '*/*/chroot = n'

cat >/etc/dovecot/dovecot.conf <<'END'
protocols = imap lmtp
listen = *
log_path = /dev/stderr
ssl_cert = </etc/dovecot/tls.crt
ssl_key = </etc/dovecot/tls.key
mail_location = maildir:/srv/mail/boxes/%n
mailbox_list_index = yes
maildir_stat_dirs = yes
mail_plugins = quota
passdb {
  driver = passwd-file
  args = scheme=SHA512-CRYPT username_format=%n /etc/dovecot/passwd
}
userdb {
  driver = passwd-file
  args = username_format=%n /etc/dovecot/passwd
  default_fields = uid=5000 gid=5000 home=/srv/mail/boxes/%n/home
}
protocol lmtp {
  mail_plugins = $mail_plugins sieve
}
service quota-status {
  executable = quota-status -p postfix
  client_limit = 1
  inet_listener {
    address = 127.0.0.1
    port = 65265
  }
}
plugin {
  quota = count:User quota
  quota_vsizes = yes
  quota_rule = *:storage=1G
  quota_status_success = DUNNO
}
END
dovecot -F &
exec postfix start-fg
