# Redis with two replicas and three Sentinels, for three or more nodes. Clients on the stack's network ask
# sentinel:26379 for the master named "main". Redis and Sentinel keep their roles in their configuration files.
#
#   docker stack deploy -c redis.yaml cache
services:
  redis:
    image: redis:7
    hostname: 'redis{{.Task.Slot}}'
    command:
      - bash
      - -ec
      - |
        [ -s redis.conf ] || {
          printf '%s\n' 'appendonly yes' 'protected-mode no' "replica-announce-ip $$HOSTNAME"
          [ $$HOSTNAME = redis1 ] || echo 'replicaof redis1 6379'
        } >redis.conf
        exec docker-entrypoint.sh redis-server /data/redis.conf
    volumes: ['data:/data']
    healthcheck:
      test: [CMD, redis-cli, ping]
      interval: 5s
    deploy: &one-per-node
      replicas: 3
      placement:
        max_replicas_per_node: 1

  sentinel:
    image: redis:7
    hostname: 'sentinel{{.Task.Slot}}'
    command:
      - bash
      - -ec
      - |
        [ -s sentinel.conf ] || printf 'sentinel %s\n' 'resolve-hostnames yes' 'announce-hostnames yes' \
          "announce-ip $$HOSTNAME" 'monitor main redis1 6379 2' 'down-after-milliseconds main 10000' \
          'failover-timeout main 20000' >sentinel.conf
        exec docker-entrypoint.sh redis-server /data/sentinel.conf --sentinel
    volumes: ['data:/data']
    deploy: *one-per-node

volumes:
  data:
    name: '{{.Service.Name}}-{{.Task.Slot}}'
