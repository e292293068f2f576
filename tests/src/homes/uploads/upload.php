<?php
// Keeps uploads as PHP applications do: written under a temporary name, closed, renamed, and never fsynced.
//   POST /NAME             stores the body with one write
//   POST /NAME?piece=8192  the same in writes of that many bytes
//   GET /NAME              returns it
$file = '/uploads/' . basename(parse_url($_SERVER['REQUEST_URI'], PHP_URL_PATH));
if ($_SERVER['REQUEST_METHOD'] !== 'POST') {
    echo is_file($file) ? file_get_contents($file) : '';
    return;
}
$body = file_get_contents('php://input');
$out = fopen("$file.part", 'w');
$written = 0;
foreach (str_split($body, (int) ($_GET['piece'] ?? strlen($body))) as $piece) {
    $written += fwrite($out, $piece);
}
if ($written !== strlen($body) || !fclose($out) || !rename("$file.part", $file)) {
    http_response_code(500);
}
echo 'stored';
