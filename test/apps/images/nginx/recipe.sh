tags=(nginx:1 nginx:latest)
long=true
packages=(nginx nginx-common)
config='"Cmd": ["nginx", "-g", "daemon off;"], "StopSignal": "SIGQUIT", "Env": ['$PATH_VARIABLE'], "ExposedPorts": { "80/tcp": {} }'

prepare() {
  mkdir -p var/lib/nginx var/log/nginx
  ln -s /dev/stdout var/log/nginx/access.log
  ln -s /dev/stderr var/log/nginx/error.log
}
