tags=(redis:7 redis:latest)
packages=(redis-server redis-sentinel redis-tools)
config='"Entrypoint": ["docker-entrypoint.sh"], "Cmd": ["redis-server"], "Env": ['$PATH_VARIABLE'], "WorkingDir": "/data",
  "ExposedPorts": { "6379/tcp": {} }, "Volumes": { "/data": {} }'

prepare() {
  add_user redis 999 /data
  install -d -o 999 -g 999 data
}
