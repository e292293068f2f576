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
dovecot_config_version = 2.4.1
dovecot_storage_version = 2.4.1
protocols = imap lmtp
listen = *
log_path = /dev/stderr
ssl_server_cert_file = /etc/dovecot/tls.crt
ssl_server_key_file = /etc/dovecot/tls.key
auth_username_format = %{user | username}
mail_driver = maildir
mail_path = /srv/mail/boxes/%{user}
mail_home = /srv/mail/boxes/%{user}/home
mail_uid = 5000
mail_gid = 5000
mailbox_list_index = yes
maildir_stat_dirs = yes
mail_plugins = quota
passdb passwd-file {
  passwd_file_path = /etc/dovecot/passwd
}
userdb passwd-file {
  passwd_file_path = /etc/dovecot/passwd
}
protocol lmtp {
  mail_plugins {
    sieve = yes
  }
}
# As in the image itself, so that a burst for one mailbox is not put off.
lmtp_user_concurrency_limit = unlimited
service lmtp {
  restart_request_count = unlimited
}
service quota-status {
  executable = quota-status -p postfix
  client_limit = 1
  inet_listener postfix {
    listen = 127.0.0.1
    port = 65265
  }
}
quota user {
  quota_storage_size = 1G
}
quota_status_success = DUNNO
END
dovecot -F &
exec postfix start-fg
