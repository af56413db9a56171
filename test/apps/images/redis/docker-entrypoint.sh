#!/bin/bash
# Starts Redis as the `redis` image on Docker Hub does.
set -e
if [[ $1 == -* || $1 == *.conf ]]; then set -- redis-server "$@"; fi
if [ "$1" = redis-server ]; then
  if [ "$(id -u)" = 0 ]; then
    find . ! -user redis -exec chown redis {} +
    exec gosu redis "$0" "$@"
  fi
  # The server in that image is compiled with this default.
  [[ $2 == *.conf ]] || set -- redis-server --protected-mode no "${@:2}"
fi
exec "$@"
