<?php
// POST adds an entry. Every request gets the count from Redis, then the entries from PostgreSQL.
$db = new PDO('pgsql:');
$cache = new Redis();
$cache->connect('cache');

if ($_SERVER['REQUEST_METHOD'] === 'POST') {
    $db->prepare('INSERT INTO entries (line) VALUES (?)')->execute([file_get_contents('php://input')]);
    $cache->incr('signed');
}

$page = 'signed: ' . (int) $cache->get('signed') . "\n";
foreach ($db->query('SELECT line FROM entries ORDER BY id') as $entry) {
    $page .= $entry['line'] . "\n";
}
header('Content-Type: text/plain; charset=utf-8');
echo $page;
