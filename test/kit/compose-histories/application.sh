#!/bin/sh
# The program of every generated service. Its server runs the body of each request as a script.
case $1 in
  report-run)
    sleep "$START_SECONDS"
    exec wget -q -O /dev/null "$RUN_URL"
    ;;
  seed)
    # The response is the number of this run. A second one finds that its user exists.
    test "$(wget -q -O - "$RUN_URL")" = 1
    ;;
  check)
    # While one of these files exists, each check fails. The second outlasts a restart.
    if [ -e /dev/shm/sick ] || [ -e /srv/layer/sick ]; then
      echo failed >>/dev/shm/checks
      exit 1
    fi
    wget -q -O /dev/null "http://$2:8080/" && echo passed >>/dev/shm/checks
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
