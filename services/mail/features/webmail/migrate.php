<?php
// Creates Roundcube's database, or brings it up to the package's schema. Roundcube's own tools use no transaction, so a
// power cut would leave half a schema.

define('INSTALL_PATH', '/var/lib/roundcube/');
require INSTALL_PATH . 'program/include/clisetup.php';

$file = new PDO('sqlite:/srv/mail/webmail/roundcube.db');
if (!$file->query('SELECT count(*) FROM sqlite_master')->fetchColumn()) {
    $file->beginTransaction();
    $file->exec(file_get_contents(INSTALL_PATH . 'SQL/sqlite.initial.sql'));
    $file->commit();
}

$database = rcmail_utils::db();
// Migrations drop and refill tables, which would delete the rows that refer to them.
$database->query('PRAGMA foreign_keys = OFF');
$is_done = $database->startTransaction()
    && rcmail_utils::db_update(INSTALL_PATH . 'SQL', 'roundcube', null, ['errors' => true])
    && $database->endTransaction();
exit($is_done ? 0 : 1);
