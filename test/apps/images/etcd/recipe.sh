tags=(quay.io/coreos/etcd:v3.4.23)
packages=(etcd-server etcd-client)
config='"Cmd": ["/usr/local/bin/etcd"], "Env": ['$PATH_VARIABLE'], "ExposedPorts": { "2379/tcp": {}, "2380/tcp": {} }'

prepare() {
  mv usr/bin/{etcd,etcdctl} usr/local/bin/
}
