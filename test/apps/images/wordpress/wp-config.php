<?php
// Takes the settings from WORDPRESS_NAME, or from the file in WORDPRESS_NAME_FILE.
function setting($name, $default) {
    $file = getenv("WORDPRESS_{$name}_FILE");
    return $file ? rtrim(file_get_contents($file), "\r\n") : (getenv("WORDPRESS_$name") ?: $default);
}

foreach (['DB_HOST' => 'mysql', 'DB_NAME' => 'wordpress', 'DB_USER' => '', 'DB_PASSWORD' => '', 'DB_CHARSET' => 'utf8mb4'] as $name => $default) {
    define($name, setting($name, $default));
}
$table_prefix = setting('TABLE_PREFIX', 'wp_');
define('WP_DEBUG', (bool) setting('DEBUG', ''));
// Tests have no internet.
define('WP_HTTP_BLOCK_EXTERNAL', true);
if (str_contains($_SERVER['HTTP_X_FORWARDED_PROTO'] ?? '', 'https')) $_SERVER['HTTPS'] = 'on';
eval(setting('CONFIG_EXTRA', ''));

defined('ABSPATH') || define('ABSPATH', __DIR__ . '/');
require_once ABSPATH . 'wp-settings.php';
