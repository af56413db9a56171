tags=(prom/node-exporter:v1.5.0 prom/node-exporter:latest)
packages=(prometheus-node-exporter)
config='"Entrypoint": ["/bin/node_exporter"], "User": "nobody", "Env": ['$PATH_VARIABLE'], "ExposedPorts": { "9100/tcp": {} }'

prepare() {
  mkdir -p bin
  mv usr/bin/prometheus-node-exporter bin/node_exporter
}
