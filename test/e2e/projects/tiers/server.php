<?php
// One tier of a generated stack. It starts slowly, and passes each request to the tier that NEXT names.
const WORKERS = 8;
const STOP_FILE = '/tmp/stop';

function respond() {
  static $address;
  usleep(50000);
  if (getenv('VERSION') === 'broken') return 'broken';
  if (!getenv('NEXT')) return 'ok';
  $address ??= gethostbyname(getenv('NEXT'));
  return @file_get_contents("http://$address:8000/") ?: error_get_last()['message'];
}

function work($server) {
  do {
    $isStopping = file_exists(STOP_FILE);
    $client = @stream_socket_accept($server, 0.5);
    if ($client === false) continue;
    while (trim((string) fgets($client)) !== '');
    $body = respond();
    fwrite($client, 'HTTP/1.0 ' . ($body === 'ok' ? '200 OK' : '500 ' . trim($body)) . "\r\n\r\n$body");
    fclose($client);
  } while ($client !== false || !$isStopping);
}

pcntl_sigprocmask(SIG_BLOCK, [SIGQUIT]);
sleep(1);
$server = stream_socket_server('tcp://0.0.0.0:8000', context: stream_context_create(['socket' => ['backlog' => 1024]]));
stream_set_blocking($server, false);
for ($count = 0; $count < WORKERS; $count++) if (pcntl_fork() === 0) exit(work($server));

// A frozen container, as for a restore point, interrupts the wait.
while (@pcntl_sigwaitinfo([SIGQUIT]) !== SIGQUIT);
touch(STOP_FILE);
// As php-fpm does by default, the inner tiers drop their running requests.
if (getenv('GRACEFUL')) while (pcntl_wait($status) > 0);
