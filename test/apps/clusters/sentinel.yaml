# Each server rewrites its configuration after a failover, so the files are on volumes.
x-server: &server
  image: redis:7
  restart: always
  command:
    - sh
    - -c
    - |
      [ -e redis.conf ] || echo "$$ROLE" >redis.conf
      exec redis-server redis.conf --protected-mode no --appendonly yes --appendfsync always
  healthcheck:
    test: [CMD, redis-cli, ping]
    interval: 3s

services:
  one:
    <<: *server
    environment:
      VERSION: ${VERSION}
    volumes: [one:/data]
  two:
    <<: *server
    environment:
      VERSION: ${VERSION}
      ROLE: replicaof one 6379
    volumes: [two:/data]
    depends_on: [one]
  sentinel:
    image: redis:7
    restart: always
    scale: 3
    environment:
      VERSION: ${VERSION}
    command:
      - sh
      - -c
      - |
        [ -e sentinel.conf ] || cat >sentinel.conf <<END
        sentinel resolve-hostnames yes
        sentinel monitor main one 6379 2
        sentinel down-after-milliseconds main 5000
        sentinel failover-timeout main 10000
        END
        exec redis-sentinel sentinel.conf
    healthcheck:
      test: [CMD, redis-cli, -p, '26379', ping]
      interval: 3s
    volumes: [/data]
    depends_on: [one, two]

volumes:
  one:
  two:
