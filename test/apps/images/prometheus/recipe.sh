tags=(prom/prometheus:v2.42.0 prom/prometheus:latest)
packages=(prometheus)
config='"Entrypoint": ["/bin/prometheus"], "Cmd": ["--config.file=/etc/prometheus/prometheus.yml", "--storage.tsdb.path=/prometheus"],
  "User": "nobody", "Env": ['$PATH_VARIABLE'], "WorkingDir": "/prometheus", "ExposedPorts": { "9090/tcp": {} }, "Volumes": { "/prometheus": {} }'

prepare() {
  mkdir -p bin
  mv usr/bin/{prometheus,promtool} bin/
  install -d -o 65534 -g 65534 prometheus
}
