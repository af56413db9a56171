#!/bin/sh
# The program of every generated service. Its server runs the body of each request as a script.
case $1 in
  report-run)
    sleep "$START_SECONDS"
    exec wget -q -O /dev/null "$RUN_URL"
    ;;
  check)
    # While this file exists, each check fails, and is counted.
    [ -e /dev/shm/sick ] && echo failed >>/dev/shm/failed-checks && exit 1
    exec wget -q -O /dev/null "http://$2:8080/"
    ;;
  serve)
    trap 'exit 0' TERM
    # /dev/shm is empty after each start, also in a container that is restarted.
    cat /proc/sys/kernel/random/uuid >/dev/shm/start
    sleep "${START_SECONDS:-0}" &
    wait $!
    httpd -f -p 8080 -h /www &
    echo $! >/dev/shm/server
    wait $!
    ;;
  *)
    printf 'Content-Type: text/plain\r\n\r\n'
    exec sh -c "$(head -c "$CONTENT_LENGTH")" 2>&1
    ;;
esac
