tags=(rabbitmq:3 rabbitmq:latest)
long=true
packages=(rabbitmq-server amqp-tools
  erlang-{base,asn1,crypto,eldap,inets,mnesia,os-mon,parsetools,public-key,runtime-tools,ssl,syntax-tools,tools,xmerl})
config='"Entrypoint": ["docker-entrypoint.sh"], "Cmd": ["rabbitmq-server"],
  "Env": ['$PATH_VARIABLE', "HOME=/var/lib/rabbitmq", "LANG=C.UTF-8", "RABBITMQ_LOGS=-"],
  "ExposedPorts": { "5672/tcp": {} }, "Volumes": { "/var/lib/rabbitmq": {} }'

prepare() {
  add_user rabbitmq 999 /var/lib/rabbitmq
  install -d -o 999 -g 999 var/lib/rabbitmq var/lib/rabbitmq/mnesia var/log/rabbitmq etc/rabbitmq
  # Debian's wrappers need su and PAM.
  for command in rabbitmq-server rabbitmqctl rabbitmq-diagnostics; do
    ln -sf /usr/lib/rabbitmq/bin/$command usr/sbin/$command
  done
  ln -s /usr/lib/rabbitmq/bin/rabbitmq-env usr/sbin/rabbitmq-env
  echo 'loopback_users.guest = false' >etc/rabbitmq/rabbitmq.conf
}
