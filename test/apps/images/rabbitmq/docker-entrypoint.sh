#!/bin/bash
# Starts RabbitMQ as its own user, as the `rabbitmq` image on Docker Hub does.
set -e
if [ "$1" = rabbitmq-server ] && [ "$(id -u)" = 0 ]; then
  chown -R rabbitmq /var/lib/rabbitmq
  exec gosu rabbitmq "$@"
fi
exec "$@"
