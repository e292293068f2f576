<?php
// Answers 204 if Roundcube can read its database. Unlike the login page, it writes no session to the volume.

http_response_code(500);
define('INSTALL_PATH', '/var/lib/roundcube/');
require INSTALL_PATH . 'program/include/iniset.php';

if (rcube::get_instance()->get_dbh()->query('SELECT 1 FROM session, users LIMIT 1')) {
    http_response_code(204);
}
