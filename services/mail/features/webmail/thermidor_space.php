<?php

/** Limits the space that visitors take on the mail volume before they have logged in. */
class thermidor_space extends rcube_plugin
{
    private const SESSIONS_MAX = 10000;

    public function init(): void
    {
        $this->add_hook('startup', $this->limit_sessions(...));
        $this->add_hook('login_after', $this->allow_uploads(...));
    }

    /** Each visit to the login page stores a session. At the limit, the older half go, except those of a user. */
    private function limit_sessions(array $args): array
    {
        if (!empty($_SESSION['user_id'])) {
            return $args;
        }
        $database = new PDO('sqlite:/srv/mail/webmail/roundcube.db');
        if ($database->query('SELECT count(*) FROM session')->fetchColumn() >= self::SESSIONS_MAX) {
            $database->sqliteCreateFunction('has_user', fn ($vars) => (int) str_contains(base64_decode($vars), 'user_id|'));
            $older = 'SELECT rowid FROM session ORDER BY rowid DESC LIMIT -1 OFFSET ' . self::SESSIONS_MAX / 2;
            $database->exec("DELETE FROM session WHERE rowid IN ($older) AND NOT has_user(vars)");
        }
        return $args;
    }

    /** lighttpd.conf looks for this cookie. */
    private function allow_uploads(array $args): array
    {
        rcube_utils::setcookie('webmail_uploads', trim(file_get_contents('/srv/mail/webmail/upload-token')));
        return $args;
    }
}
