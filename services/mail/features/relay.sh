# shellcheck shell=bash disable=SC2154
# Sending from a home line. `relays` has a line for each relay: its name, use, next hop and route. The daemon reads
# the queue, and adds the domains that refuse this address to `relay-transport`.

# A transport of its own for each relay: no other server gets its password, whatever an MX record names.
relay_transport() { # name nexthop
  local level=may
  echo "$1 unix - - n - - smtp"
  echo "    -o syslog_name=postfix/$1"
  echo "    -o smtp_delivery_status_filter=pcre:/usr/share/thermidor/features/relay/relay-status"
  if [ -e "$fresh/$1.login" ]; then
    level=secure
    echo "    -o smtp_sasl_auth_enable=yes"
    echo "    -o smtp_sasl_password_maps=texthash:$current/$1.login"
    echo "    -o smtp_sasl_security_options=noanonymous"
    echo "    -o smtp_sasl_mechanism_filter=plain,login,cram-md5"
  fi
  if [ -e "$fresh/$1.pem" ]; then
    level=secure
    echo "    -o smtp_tls_CAfile=$current/$1.pem"
    echo "    -o smtp_tls_CApath="
  fi
  if [[ $2 == *:465 ]]; then
    level=secure
    echo "    -o smtp_tls_wrappermode=yes"
  fi
  echo "    -o smtp_tls_security_level=$level"
  echo "    -o smtp_tls_secure_cert_match=nexthop"
}

relay_configure() {
  local name use nexthop route
  [ -e "$fresh/relays" ] || return 0
  chmod 0644 "$fresh/relay-transport" || return 1
  add_to transport_maps "texthash:$current/relay-transport"
  reloads Postfix relay-transport
  while read -r name use nexthop route; do
    relay_transport "$name" "$nexthop" >> "$fresh/master.cf" || return 1
    reloads Postfix "$name.login" "$name.pem"
    case $use in
      all) echo "default_transport = $route" >> "$fresh/main.cf" ;;
      refused)
        echo "default_transport = direct" >> "$fresh/main.cf" || return 1
        # Only the last address's answer is kept: a failure over IPv6 would make greylisting look like a blocked port.
        cat >> "$fresh/master.cf" <<END
direct unix - - n - - smtp-direct
    -o inet_protocols=ipv4
    -o smtp_connect_timeout=15s
    -o smtp_delivery_status_filter=pcre:/usr/share/thermidor/features/relay/direct-status
END
        ;;
    esac || return 1
  done < "$fresh/relays"
}
