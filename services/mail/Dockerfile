# The home's mail server: Debian's Postfix and Dovecot under one small supervisor.
FROM debian:trixie-slim

# Fixed numbers: the volume's files must belong to the same users on every radiator. Rspamd's package wants its user
# to count as the system's.
RUN groupadd -g 5000 vmail && useradd -u 5000 -g 5000 -d /srv/mail -M -s /usr/sbin/nologin vmail \
 && groupadd -g 5001 postfix && useradd -u 5001 -g 5001 -d /nonexistent -M -s /usr/sbin/nologin postfix \
 && groupadd -g 5002 postdrop \
 && groupadd -g 5020 roundcube && useradd -u 5020 -g 5020 -d /nonexistent -M -s /usr/sbin/nologin roundcube \
 && groupadd -g 5003 dovecot && useradd -u 5003 -g 5003 -d /usr/lib/dovecot -M -s /usr/sbin/nologin dovecot \
 && groupadd -g 5004 dovenull && useradd -u 5004 -g 5004 -d /nonexistent -M -s /usr/sbin/nologin dovenull \
 && for user in _rspamd:5005 redis:5006 radicale:5007 held:5008; do \
      groupadd -g "${user#*:}" "${user%:*}" \
      && useradd -u "${user#*:}" -g "${user#*:}" -d /nonexistent -M -s /usr/sbin/nologin "${user%:*}" || exit 1; \
    done \
 && printf 'LAST_SYSTEM_%s=5999\n' UID GID >>/etc/adduser.conf

# A half-built layer is thrown away, so dpkg need not wait for the disk. The base image is published less often
# than its packages, such as the C library, are mended. dpkg would ask whether to keep the adduser.conf from above.
# The packages before Roundcube's keep apt from choosing Apache, systemd and MySQL for it.
RUN apt-get update \
 && DEBIAN_FRONTEND=noninteractive apt-get upgrade -y -o Dpkg::Options::=--force-unsafe-io \
 && DEBIAN_FRONTEND=noninteractive apt-get install -y --no-install-recommends -o Dpkg::Options::=--force-unsafe-io \
      -o Dpkg::Options::=--force-confold postfix postfix-pcre libsasl2-modules ca-certificates openssl socat \
      lighttpd php8.4-fpm systemd-standalone-tmpfiles dbconfig-no-thanks roundcube-core roundcube-sqlite3 roundcube-plugins \
      dovecot-core dovecot-imapd dovecot-lmtpd dovecot-sieve dovecot-managesieved dovecot-solr \
      rspamd unbound dns-root-data redis-server radicale age \
 && rm -rf /var/lib/apt/lists/* /var/spool/postfix/* /etc/dovecot/private /etc/ssl/private/*

# For the MTA-STS policies of other domains.
RUN apt-get update \
 && DEBIAN_FRONTEND=noninteractive apt-get install -y --no-install-recommends python3-dnspython \
 && rm -rf /var/lib/apt/lists/*

COPY main.cf master.cf dovecot.conf hooks.sh mark-delivered repair-folders expire-outgoing proxy-gate /usr/share/thermidor/
COPY after-dovecot /usr/lib/postfix/sbin/qmgr-after-dovecot
COPY after-dovecot /usr/lib/postfix/sbin/smtpd-after-dovecot
COPY features/sending/smtp-direct /usr/lib/postfix/sbin/
COPY features /usr/share/thermidor/features
COPY entrypoint /usr/local/bin/entrypoint

# What depends on the household is written below /run at each start; the root stays read-only.
RUN ln -sf /run/thermidor/current/main.cf /run/thermidor/current/master.cf /etc/postfix/ \
 && ln -sf /run/thermidor/current/dovecot.conf /etc/dovecot/ \
 && chmod -R a+rX /usr/share/thermidor \
 && chmod 0755 /usr/local/bin/entrypoint \
 && /usr/share/thermidor/features/webmail/prepare \
 && sievec -c /usr/share/thermidor/dovecot.conf /usr/share/thermidor/features/people/returned.sieve \
 && mkdir -p /srv/mail /etc/thermidor
RUN /usr/share/thermidor/features/filter/prepare
RUN /usr/share/thermidor/features/search/prepare

EXPOSE 25 465 587 993 4190 10025 10465 10587 10993 14190
STOPSIGNAL SIGTERM
ENTRYPOINT ["/usr/local/bin/entrypoint"]
