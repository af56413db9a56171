# etcd with three members, for three or more nodes. Clients on the stack's network connect to etcd:2379.
# docs/guides/clustered-services.md explains it.
#
#   docker stack deploy -c etcd.yaml kv
services:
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
    volumes: ['data:/data']
    healthcheck:
      test: [CMD, etcdctl, endpoint, health]
      interval: 5s
      retries: 12
      start_period: 5m
    deploy:
      replicas: 3
      placement:
        max_replicas_per_node: 1

volumes:
  data:
    name: '{{.Service.Name}}-{{.Task.Slot}}'
