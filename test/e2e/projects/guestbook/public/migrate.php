<?php
$db = new PDO('mysql:host=db;dbname=guestbook', 'guestbook', getenv('DB_PASSWORD'));
$db->exec('CREATE TABLE IF NOT EXISTS entries (message TEXT)');
