<?php
// Roundcube's settings, read for each request. /etc/roundcube/defaults.inc.php explains them.

$settings = parse_ini_file('/run/thermidor/current/settings', false, INI_SCANNER_RAW);
// The certificate is not for loopback. webmail.sh names the same address.
$loopback = [
    'socket' => ['bindto' => '127.0.0.80:0', 'tcp_nodelay' => true],
    'ssl' => ['verify_peer' => false, 'verify_peer_name' => false],
];

$config = [
    'product_name' => $settings['domain'],
    'mail_domain' => $settings['domain'],
    'plugins' => [
        'thermidor_login', 'thermidor_addresses', 'thermidor_attachments', 'thermidor_space',
        'archive', 'markasjunk', 'managesieve',
    ],
    'db_dsnw' => 'sqlite:////srv/mail/webmail/roundcube.db',
    'temp_dir' => '/srv/mail/webmail/attachments',
    'log_driver' => 'stdout',
    'log_logins' => true,

    // The ports of any mail program, so that the same rules apply. The database knows its users by this IMAP host.
    'imap_host' => 'ssl://127.0.0.1:993',
    'imap_conn_options' => $loopback,
    'imap_timeout' => 300,
    'smtp_host' => 'ssl://127.0.0.1:465',
    'smtp_conn_options' => $loopback,
    'smtp_helo_host' => $settings['hostname'],
    'smtp_timeout' => 180,
    'managesieve_host' => 'tls://127.0.0.1:4190',
    'managesieve_conn_options' => $loopback,
    // By default it writes IMAP's UTF-7, which Sieve takes for another folder's name.
    'managesieve_mbox_encoding' => 'UTF-8',
    'managesieve_vacation' => 1,
    'managesieve_forward' => 1,

    'use_https' => true,
    'session_path' => '/webmail/',
    'session_samesite' => 'Lax',
    'session_lifetime' => 60,
    'cipher_method' => 'AES-256-GCM',
    // It counts by account, so anybody could lock anybody out.
    'login_rate_limit' => 0,

    // Roundcube's estimate leaves out the line ends of base64.
    'max_message_size' => (int) ($settings['message_max_bytes'] * 0.97),
    'archive_mbox' => 'Archive',
    'search_mods' => ['*' => ['text' => 1]],
    // Roundcube saves the fields with each search, so a former default would stay for everybody who has ever searched.
    'dont_override' => ['search_mods'],
    'draft_autosave' => 60,
    'enable_spellcheck' => false,
];
