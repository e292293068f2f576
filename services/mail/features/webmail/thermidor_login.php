<?php

/** Slows down wrong passwords by the client's address, and ends a session when its password no longer works. */
class thermidor_login extends rcube_plugin
{
    private const KEY_COOKIE = '__Host-webmail_key';
    private const TRIES_FREE = 3;
    private const PAUSE_FIRST_S = 5;
    private const PAUSE_MAX_S = 15 * 60;
    private const FORGOTTEN_AFTER_S = 24 * 3600;
    private const TRIES_KEPT = 10000;

    private rcmail $app;
    private PDO $tries;
    /** The row of this request's try. */
    private ?int $try = null;

    public function init(): void
    {
        $this->app = rcmail::get_instance();
        // lighttpd has set REMOTE_ADDR. Roundcube would log these beside it, and a client can choose them.
        unset($_SERVER['HTTP_X_REAL_IP'], $_SERVER['HTTP_X_FORWARDED_FOR']);
        $key = $_COOKIE[self::KEY_COOKIE] ?? null;
        $this->use_key(is_string($key) ? $key : '');
        $this->add_hook('startup', $this->check_session(...));
        $this->add_hook('storage_connect', $this->name_client(...));
        $this->add_hook('authenticate', $this->begin_try(...));
        $this->add_hook('login_after', $this->forgive(...));
        $this->add_hook('login_failed', $this->end_failed_try(...));
    }

    /** A session holds its password. Only the browser has the key to it, so neither the volume nor a backup gives it away. */
    private function use_key(string $key): void
    {
        $this->app->config->set('des_key', hash('sha256', $key, true));
    }

    /** Dovecot would otherwise delay everybody for the wrong passwords of one. */
    private function name_client(array $args): array
    {
        return ['preauth_ident' => ['x-originating-ip' => $_SERVER['REMOTE_ADDR']]] + $args;
    }

    /** Contacts and settings need no IMAP, so they would stay open to whoever knew a former password. */
    private function check_session(array $args): array
    {
        if (!empty($_SESSION['user_id'])
            && (!$this->app->get_user_password() || (!$this->app->storage_connect() && $this->is_password_wrong()))
        ) {
            $this->app->kill_session();
        }
        return $args;
    }

    private function is_password_wrong(): bool
    {
        return $this->app->get_storage()->conn->resultcode === 'AUTHENTICATIONFAILED';
    }

    private function begin_try(array $args): array
    {
        if (!$args['valid']) {
            return $args;
        }
        // As for Dovecot, the domain does not matter. Each spelling would otherwise have its own contacts.
        $account = strtolower(explode('@', $args['user'])[0]);
        if (!preg_match('/^[a-z0-9._-]{1,64}$/D', $account) || $account === 'thermidor-probe') {
            return ['abort' => true] + $args;
        }
        if (!$this->admit($account)) {
            return ['abort' => true, 'error' => rcmail::ERROR_RATE_LIMIT] + $args;
        }
        $key = bin2hex(random_bytes(32));
        setcookie(self::KEY_COOKIE, $key, ['path' => '/', 'secure' => true, 'httponly' => true, 'samesite' => 'Lax']);
        $this->use_key($key);
        return ['user' => $account] + $args;
    }

    /** Counts a try as wrong before it is checked, so that many at once gain nothing. No process sleeps through a pause. */
    private function admit(string $account): bool
    {
        $this->tries = new PDO('sqlite:/run/webmail/tries.db');
        $this->tries->exec('BEGIN IMMEDIATE; CREATE TABLE IF NOT EXISTS tries (network TEXT, account TEXT, at INTEGER)');
        $this->query(
            'DELETE FROM tries WHERE at < ? OR rowid < (SELECT max(rowid) FROM tries) - ?',
            time() - self::FORGOTTEN_AFTER_S,
            self::TRIES_KEPT,
        );
        [$wrong, $last] = $this->query('SELECT count(*), max(at) FROM tries WHERE network = ?', self::network())[0];
        $pause = min(self::PAUSE_FIRST_S * 2 ** ($wrong - self::TRIES_FREE), self::PAUSE_MAX_S);
        if ($wrong < self::TRIES_FREE || time() >= $last + $pause) {
            $this->query('INSERT INTO tries VALUES (?, ?, ?)', self::network(), $account, time());
            $this->try = (int) $this->tries->lastInsertId();
        }
        $this->tries->exec('COMMIT');
        return $this->try !== null;
    }

    /** Only for this account: somebody who has one must not clear their guesses at another with it. */
    private function forgive(array $args): array
    {
        $this->query('DELETE FROM tries WHERE network = ? AND account = ?', self::network(), $_SESSION['username']);
        return $args;
    }

    /** The pause begins after Dovecot's own delay. An outage is not the client's fault. */
    private function end_failed_try(array $args): array
    {
        if ($this->try === null) {
            return $args;
        }
        if ($args['code'] === rcmail::ERROR_STORAGE && !$this->is_password_wrong()) {
            $this->query('DELETE FROM tries WHERE rowid = ?', $this->try);
        } else {
            $this->query('UPDATE tries SET at = ? WHERE rowid = ?', time(), $this->try);
        }
        return $args;
    }

    /** The client's IPv4 address, or its /48 of IPv6, as Dovecot counts. */
    private static function network(): string
    {
        return bin2hex(substr(inet_pton(preg_replace('/^::ffff:(?=\d+\.)/', '', $_SERVER['REMOTE_ADDR'])), 0, 6));
    }

    private function query(string $sql, string|int ...$values): array
    {
        $statement = $this->tries->prepare($sql);
        $statement->execute($values);
        return $statement->fetchAll();
    }
}
