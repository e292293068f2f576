# shellcheck shell=bash disable=SC2154
# Host names that the server had before. A client that asks for one of them gets its certificate. `former-names` has a
# line NAME FILE for each; the certificate is in FILE.crt, and its key in FILE.key.

former_names_configure() {
  local name file
  [ -e "$fresh/former-names" ] || return 0
  while read -r name file; do
    add_to tls_server_sni_maps "inline:{ { $name = $current/$file.key, $current/$file.crt } }"
    reloads Postfix "$file.crt" "$file.key"
    reloads Dovecot "$file.crt" "$file.key"
    cat >> "$fresh/dovecot.conf" <<END || return 1
local_name $name {
  ssl_server_cert_file = $current/$file.crt
  ssl_server_key_file = $current/$file.key
}
END
  done < "$fresh/former-names"
}
