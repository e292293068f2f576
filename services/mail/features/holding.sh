# shellcheck shell=bash disable=SC2154,SC2016
# Mail that is held while a home is off the net: both sides of it.
#
# For friends: `hold-homes` (name, host name, mailbox, bytes of a piece, KiB of room), `hold-NAME.key`, `hold-domains`
# (domain, and the friend's name or `-` while it is not accepted) and `hold-recipients` (name, hash).
# From friends: `held-mailboxes` (mailbox, name) and `held-NAME.key`.

holding_programs=/usr/share/thermidor/features/holding

holding_for_friends() {
  chown root:held "$fresh"/hold-* && chmod 0640 "$fresh"/hold-* || return 1
  awk '{ print $1, "thermidor_hold" }' "$fresh/hold-domains" > "$fresh/holding-access" || return 1
  awk '$2 != "-" { print $1, "seal:" $2 }' "$fresh/hold-domains" >> "$fresh/holding-transport" || return 1
  reloads Postfix holding-access
  add_to smtpd_restriction_classes thermidor_hold
  cat >> "$fresh/main.cf" <<END || return 1
thermidor_hold = check_policy_service unix:private/hold-policy
seal_destination_recipient_limit = 1000
END
  cat >> "$fresh/master.cf" <<END
hold-policy unix - n n - 0 spawn
    -o command_time_limit=3600 user=held argv=$holding_programs/policy
seal unix - n n - 2 pipe
    -o soft_bounce=yes
    flags=q null_sender= user=held argv=$holding_programs/seal
    \${nexthop} \${queue_id} \${sender} \${client_address} \${client_helo} \${sasl_username} \${recipient}
END
}

# A port on loopback at which opened mail comes in, for this home's addresses only. No limit refuses it any more.
# Postfix would take it for local mail, and rewrite the addresses in its headers.
holding_entrance() { # port
  cat <<END
127.0.0.1:$1 inet n - n - - smtpd
    -o syslog_name=postfix/held
    -o cleanup_service_name=held-cleanup
    -o message_size_limit=0
    -o local_header_rewrite_clients=
    -o smtpd_authorized_xclient_hosts=127.0.0.1
    -o smtpd_soft_error_limit=2000
    -o smtpd_hard_error_limit=2000
    -o smtpd_relay_restrictions=reject_unauth_destination
    -o smtpd_recipient_restrictions=
    -o smtpd_sender_restrictions=
    -o smtpd_end_of_data_restrictions=
END
}

holding_from_friends() {
  chown root:held "$fresh"/held-* && chmod 0640 "$fresh"/held-* || return 1
  awk '{ print $1 "@held.invalid OK" }' "$fresh/held-mailboxes" > "$fresh/holding-mailboxes" || return 1
  awk '{ print $1 "@held.invalid unseal:" $2 }' "$fresh/held-mailboxes" >> "$fresh/holding-transport" || return 1
  reloads Postfix holding-mailboxes
  echo "thermidor_held = check_recipient_access texthash:$current/holding-mailboxes" >> "$fresh/main.cf" || return 1
  # Also on the ports for submission: the friend's provider may block port 25.
  sed -i 's/-o smtpd_client_restrictions=permit_sasl/-o smtpd_client_restrictions=$thermidor_held,permit_sasl/' \
    "$fresh/master.cf" || return 1
  {
    echo "unseal unix - n n - 1 pipe"
    # Postfix gives 5.3.0 to a program that fails or takes too long. The friend has deleted its copy by then.
    echo '    -o { pipe_delivery_status_filter = pcre:{{/^5\.3\.0(.*)/ 4.3.0$$1}} }'
    echo "    user=held argv=$holding_programs/unseal \${nexthop}"
    echo "held-cleanup unix n - n - 0 cleanup"
    echo "    -o message_size_limit=0"
    holding_entrance 20026
    echo "    -o milter_macro_daemon_name=thermidor-held"
    holding_entrance 20027
    echo "    -o smtpd_milters="
  } >> "$fresh/master.cf"
}

holding_configure() {
  local checks=''
  if [ -e "$fresh/held-mailboxes" ]; then
    holding_from_friends || return 1
    checks+='$thermidor_held, '
  fi
  if [ -e "$fresh/hold-homes" ]; then
    holding_for_friends || return 1
    checks+="check_recipient_access texthash:$current/holding-access, "
  fi
  [ -n "$checks" ] || return 0
  echo "smtpd_relay_restrictions = permit_sasl_authenticated, ${checks}reject_unauth_destination" >> "$fresh/main.cf"
  add_to transport_maps "texthash:$current/holding-transport"
  reloads Postfix holding-transport
}

holding_follow() {
  [ -e "$fresh/holding-transport" ] || { end_running hand-over; return 0; }
  install -d -m 0700 -o held -g held "$state/holding" || return 1
  if grep -q ' seal:' "$fresh/holding-transport" || compgen -G "$state/holding/for/*/*" > /dev/null; then
    keep_running hand-over setpriv --reuid held --regid held --clear-groups "$holding_programs/hand-over"
  fi
}
