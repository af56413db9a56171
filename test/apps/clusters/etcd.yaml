x-member: &member
  image: quay.io/coreos/etcd:v3.4.23
  restart: always
  environment:
    VERSION: ${VERSION}
    ETCD_DATA_DIR: /data
    ETCD_LISTEN_CLIENT_URLS: http://0.0.0.0:2379
    ETCD_LISTEN_PEER_URLS: http://0.0.0.0:2380
    ETCD_INITIAL_CLUSTER: one=http://one:2380,two=http://two:2380,three=http://three:2380
  healthcheck:
    test: [CMD, etcdctl, endpoint, health]
    interval: 5s

services:
  one:
    <<: *member
    command: etcd --name one --advertise-client-urls http://one:2379 --initial-advertise-peer-urls http://one:2380
    volumes: [one:/data]
  two:
    <<: *member
    command: etcd --name two --advertise-client-urls http://two:2379 --initial-advertise-peer-urls http://two:2380
    volumes: [two:/data]
  three:
    <<: *member
    command: etcd --name three --advertise-client-urls http://three:2379 --initial-advertise-peer-urls http://three:2380
    volumes: [three:/data]

volumes:
  one:
  two:
  three:
