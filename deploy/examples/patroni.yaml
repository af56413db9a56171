# PostgreSQL on three nodes. A commit is acknowledged when two of them have it, and Patroni replaces a lost primary.
# Clients on the stack's default network connect to db:5432. docs/guides/patroni.md explains it.
#
#   essaim build --tag patroni:15 - < patroni.Dockerfile
#   openssl rand -hex 20 | essaim secret create postgres_password -
#   essaim stack deploy -c patroni.yaml pg
services:
  postgres:
    image: patroni:15
    hostname: 'postgres{{.Task.Slot}}'
    user: postgres
    init: true
    command:
      - bash
      - -ec
      - |
        export PATRONI_SUPERUSER_PASSWORD=$$(cat /run/secrets/postgres_password)
        export PATRONI_REPLICATION_PASSWORD=$$PATRONI_SUPERUSER_PASSWORD
        exec patroni /etc/patroni.yaml
    environment:
      PATRONI_NAME: 'postgres{{.Task.Slot}}'
      PATRONI_POSTGRESQL_CONNECT_ADDRESS: 'postgres{{.Task.Slot}}:5432'
      PATRONI_RESTAPI_CONNECT_ADDRESS: 'postgres{{.Task.Slot}}:8008'
      PATRONICTL_CONFIG_FILE: /etc/patroni.yaml
    secrets: [postgres_password]
    configs: [{ source: settings, target: /etc/patroni.yaml }]
    volumes: ['data:/var/lib/postgresql/data']
    networks: [members]
    # A new member copies the whole database before it responds.
    healthcheck:
      test: [CMD, pg_isready, --host, 127.0.0.1]
      interval: 5s
      retries: 60
      start_period: 6h
    stop_signal: SIGTERM
    stop_grace_period: 2m
    deploy:
      replicas: 3
      placement:
        max_replicas_per_node: 1
      # The member needs a moment to catch up before the next one stops.
      update_config:
        delay: 30s

  # Patroni's members agree here on the primary.
  etcd:
    image: quay.io/coreos/etcd:v3.4.23
    hostname: 'etcd{{.Task.Slot}}'
    environment:
      ETCD_NAME: 'etcd{{.Task.Slot}}'
      ETCD_DATA_DIR: /data
      ETCD_INITIAL_CLUSTER: etcd1=http://etcd1:2380,etcd2=http://etcd2:2380,etcd3=http://etcd3:2380
      ETCD_INITIAL_ADVERTISE_PEER_URLS: 'http://etcd{{.Task.Slot}}:2380'
      ETCD_ADVERTISE_CLIENT_URLS: 'http://etcd{{.Task.Slot}}:2379'
      ETCD_LISTEN_PEER_URLS: http://0.0.0.0:2380
      ETCD_LISTEN_CLIENT_URLS: http://0.0.0.0:2379
      ETCD_AUTO_COMPACTION_RETENTION: '1'
    volumes: ['etcd:/data']
    networks: [members]
    healthcheck:
      test: [CMD, etcdctl, endpoint, health]
      interval: 5s
      retries: 12
      start_period: 5m
    deploy:
      replicas: 3
      placement:
        max_replicas_per_node: 1

  # Passes each connection to the current primary.
  db:
    image: patroni:15
    user: nobody
    command: [haproxy, -f, /etc/haproxy.cfg]
    configs: [{ source: proxy, target: /etc/haproxy.cfg }]
    tmpfs: [/var/lib/postgresql/data]
    networks: [default, members]
    stop_signal: SIGTERM
    deploy:
      mode: global

networks:
  # etcd and Patroni's API ask for no password, so applications must stay off this network.
  members: {}

volumes:
  data:
    name: '{{.Service.Name}}-{{.Task.Slot}}'
  etcd:
    name: '{{.Service.Name}}-{{.Task.Slot}}'

configs:
  settings:
    file: patroni-settings.yaml
  proxy:
    file: patroni-proxy.cfg

secrets:
  postgres_password:
    external: true
