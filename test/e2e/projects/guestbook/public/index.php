<?php
const VERSION = 'v0';
ini_set('log_errors', '1');

// Some requests are always running, and have not opened their connection yet.
usleep(100000);
$db = new PDO('mysql:host=db;dbname=guestbook', 'guestbook', getenv('DB_PASSWORD'));
if ($_SERVER['REQUEST_METHOD'] === 'POST') $db->exec("INSERT INTO entries (message) VALUES ('hello')");
$db->query('SELECT message FROM entries LIMIT 1');
echo VERSION;
