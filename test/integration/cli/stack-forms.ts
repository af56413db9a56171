/** The forms of service settings that the Compose reference documents, each with a name. */
export const FORMS: Readonly<Record<string, string>> = {
  'ports in short':
    'ports: ["3000", "3001-3002", "8000:8000", "9090-9091:8080-8081", "49100:22", "0.0.0.0:8001:8001", "0.0.0.0:5000-5001:5000-5001", "6060:6060/udp", "132:132/sctp"]',
  'ports in parts':
    'ports: [{ target: 80, published: 8080, protocol: tcp, mode: host }, { target: 53, protocol: udp }, { target: 54 }, { target: 90, published: 8090, mode: ingress }]',
  'ports as numbers': 'ports: [3100, 3101]',
  'no ports': 'ports: []',
  'exposed ports': 'expose: ["3000", "8000"]',
  'volumes in short':
    'volumes: ["/var/lib/mysql", "/opt/data:/var/lib/mysql2", "./cache:/tmp/cache", "vol:/var/lib/data", "../up:/up", "~/home:/home"]',
  'volumes with options':
    'volumes: ["vol:/a:ro", "vol:/b:nocopy", "vol:/c:rw", "vol:/z:z", "/tmp:/d:ro,rslave", "/tmp:/e:cached"]',
  'volumes in parts':
    'volumes: [{ type: volume, source: vol, target: /data, volume: { nocopy: true } }, { type: bind, source: ./static, target: /static, bind: { propagation: rshared } }, { type: volume, target: /anonymous, read_only: true }, { type: bind, source: /tmp, target: /t, consistency: cached }]',
  'part of a volume': 'volumes: [{ type: volume, source: vol, target: /part, volume: { subpath: below } }]',
  'volumes of other names, of other drivers, from elsewhere':
    'volumes: ["named:/n", "driven:/d", "outer:/o", "renamed:/r"]',
  'memory as a disk':
    'volumes: [{ type: tmpfs, target: /scratch, tmpfs: { size: 1000000 } }, { type: tmpfs, target: /more }]',
  'a command in quotes': `command: sh -c "echo 'a  b' && exit 0"`,
  'a command in words': 'command: [bundle, exec, thin, -p, "3000"]',
  'an entry point': 'entrypoint: /code/entrypoint.sh -d',
  'no entry point': 'entrypoint: []',
  'an empty command': 'command: ""',
  'variables as a map': 'environment: { RACK_ENV: development, SHOW: "true", EMPTY: , NUM: 5 }',
  'variables as a list': 'environment: [RACK_ENV=development, SHOW=true, "SPACES=a b", EMPTY=, FROM_CLIENT, NOT_THERE]',
  'numbers as variables': 'environment: { A: 1.50, B: 1e3, C: 0x10, D: 010, E: -7, F: 12345678901 }',
  'a file of variables': 'env_file: ./vars.env',
  'files of variables, and variables': 'env_file: [./vars.env, ./more.env]\n    environment: { BOTH: here }',
  'labels as a list': 'labels: ["com.example.description=Accounting", "com.example.empty", "a=b=c"]',
  'labels as a map': 'labels: { com.example.description: Accounting, com.example.empty: "", com.example.number: 5 }',
  'a resolver': 'dns: 8.8.8.8\n    dns_search: example.com',
  resolvers: 'dns: ["8.8.8.8", "9.9.9.9"]\n    dns_search: [dc1.example.com, dc2.example.com]',
  'hosts as a list':
    'extra_hosts: ["somehost:162.242.195.82", "otherhost=50.31.209.229", "six:::1", "myhostv6=[::1]", "twice:10.0.0.1", "twice:10.0.0.2"]',
  'hosts as a map': 'extra_hosts: { somehost: 162.242.195.82, six: "::1" }',
  health:
    'healthcheck: { test: [CMD, curl, -f, "http://localhost"], interval: 1m30s, timeout: 10s, retries: 0, start_period: 40s, start_interval: 5s }',
  'health in one string': 'healthcheck: { test: "curl -f http://localhost || exit 1", interval: 1h5m30s20ms }',
  'health as the image has it, at another pace': 'healthcheck: { interval: 10s, retries: 3 }',
  'no health check': 'healthcheck: { disable: true }',
  'no health check, in a list': 'healthcheck: { test: [NONE] }',
  logging: 'logging: { driver: syslog, options: { syslog-address: "tcp://192.168.0.42:123", tag: 5 } }',
  'options of the usual log': 'logging: { options: { max-size: 200k } }',
  'kernel parameters': 'sysctls: { net.core.somaxconn: 1024, net.ipv4.tcp_syncookies: 0 }',
  'kernel parameters as a list': 'sysctls: [net.core.somaxconn=1024]',
  'a time to stop': 'stop_grace_period: 1m30s\n    stop_signal: SIGUSR1',
  'no time to stop': 'stop_grace_period: 0s',
  flags:
    'hostname: foo\n    read_only: true\n    stdin_open: true\n    tty: true\n    user: postgresql\n    working_dir: /code\n    init: false',
  'an init': 'init: true\n    user: "1000:1000"',
  'a name by template': 'hostname: "{{.Node.Hostname}}-{{.Task.Slot}}"',
  'the usual isolation': 'isolation: default',
  capabilities: 'cap_add: [ALL]\n    cap_drop: [NET_ADMIN, SYS_ADMIN]',
  'capabilities in other words': 'cap_add: [net_admin, CAP_KILL, SYS_TIME]\n    cap_drop: [all]',
  'a capability given and taken': 'cap_add: [NET_ADMIN]\n    cap_drop: [NET_ADMIN]',
  'limits of processes': 'ulimits: { nproc: 65535, nofile: { soft: 20000, hard: 40000 }, memlock: -1 }',
  'networks by name': 'networks: [one, two]',
  'networks with names': 'networks: { one: { aliases: [alias1, alias3] }, two: }',
  'the stack’s own network, with a name': 'networks: { default: { aliases: [site] } }',
  'a network with options': 'networks: { one: { driver_opts: { com.example.key: value } } }',
  'a network of another name, one from elsewhere': 'networks: [named, outer]',
  'no networks': 'networks: []',
  'secrets and configs':
    'secrets: [s, { source: s, target: server.cert, uid: "103", gid: "103", mode: 0440 }]\n    configs: [c]',
  'configs in parts':
    'configs: [{ source: c, target: /c, uid: "103", gid: "103", mode: 0440 }, { source: c, target: beside }, { source: filed }]',
  'secrets of files and of other names': 'secrets: [filed, named, { source: named, target: /etc/deep/one }]',
  placement:
    'deploy: { placement: { constraints: [node.role == manager, "engine.labels.operatingsystem==ubuntu 18.04"], preferences: [{ spread: node.labels.zone }, { spread: node.labels.rack }], max_replicas_per_node: 1 } }',
  'limits and reservations':
    'deploy: { resources: { limits: { cpus: "0.50", memory: 50M, pids: 100 }, reservations: { cpus: "0.25", memory: 20M, generic_resources: [{ discrete_resource_spec: { kind: gpu, value: 2 } }] } } }',
  restarts: 'deploy: { restart_policy: { condition: on-failure, delay: 5s, max_attempts: 3, window: 120s } }',
  'no restarts': 'deploy: { restart_policy: { condition: none } }',
  'an empty policy of restarts': 'deploy: { restart_policy: {} }',
  'restarts of a plain file': 'restart: on-failure:5',
  'restarts for ever': 'restart: always',
  'restarts unless stopped': 'restart: unless-stopped',
  'no restarts of a plain file': 'restart: "no"',
  'updates and rollbacks':
    'deploy: { replicas: 2, update_config: { parallelism: 2, delay: 10s, failure_action: rollback, monitor: 1m, max_failure_ratio: 0.15, order: start-first }, rollback_config: { parallelism: 3, delay: 1s, failure_action: pause, monitor: 2s, max_failure_ratio: 0.5, order: stop-first } }',
  'updates as they are': 'deploy: { update_config: {} }',
  'none, all together, for ever':
    'deploy: { replicas: 0, update_config: { parallelism: 0 }, rollback_config: { parallelism: 0 }, restart_policy: { condition: any, max_attempts: 0 } }',
  everywhere:
    'deploy: { mode: global, labels: { com.example.description: "This label will appear on the web service" } }',
  'a job': 'deploy: { mode: replicated-job, replicas: 3 }',
  'a job without a number': 'deploy: { mode: replicated-job }',
  'a job everywhere': 'deploy: { mode: global-job }',
  'a virtual address': 'deploy: { endpoint_mode: vip, labels: [a=b, c] }',
  'names for addresses': 'deploy: { endpoint_mode: dnsrr }\n    ports: [{ target: 81, published: 8181, mode: host }]',
  'an image with its domain': 'image: docker.io/library/demo',
  'an image by digest': 'image: demo@sha256:aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa',
  'an image of a registry': 'image: registry.example:5000/team/demo',
  variables: 'command: echo ${NOPE:-dflt} $$X ${NOPE-e} ${FROM_CLIENT} $FROM_CLIENT',
  'a range of ports for one of the service': 'ports: ["3200-3202:80"]',
  'an empty variable': 'environment: { EMPTY: "" }',
  'a command that would need a shell': 'command: echo a && echo b',
  'secrets in another order': 'secrets: [s, filed]',
  sizes: 'deploy: { resources: { limits: { memory: 1.5g }, reservations: { memory: 1048576k } } }',
  'sizes in other words': 'deploy: { resources: { limits: { memory: 1 GB }, reservations: { memory: 512MiB } } }',
  'sizes in bytes': 'deploy: { resources: { limits: { memory: "50000000" }, reservations: { memory: 20000000b } } }',
  durations: 'stop_grace_period: 1h5m30s20ms\n    healthcheck: { test: a, interval: 1.5m, timeout: 2500us }',
  'the network of the nodes': 'networks: [nodes]',
  'an external name of old': 'networks: [old]\n    secrets: [old]\n    volumes: ["old:/old"]',
  'an anchor': '<<: *shared\n    command: [own]',
  'what has no effect':
    'image: built\n    build: .\n    container_name: my-web-container\n    expose: ["80"]\n    depends_on: []\n    userns_mode: host\n    domainname: example.com',
  'the network of the host': 'network_mode: host',
}

/** Returns the YAML of a service with this form. It gets a default image unless the form has one. */
export function serviceOf(name: string, form: string): string {
  return `  ${name}:\n    ${/^(image|<<):/.test(form) ? '' : 'image: demo:1\n    '}${form}\n`
}

/** Files in the directory of the Compose file. */
export const FILES: Readonly<Record<string, string>> = {
  'secret.txt': 'hush',
  'config.txt': 'page',
  'vars.env': '# comment\nFROM_FILE=1\nBOTH=file\nFROM_CLIENT\n',
  'more.env': 'BOTH=more\nSPACES=a b\n',
}

/** What the forms refer to. */
export const RESOURCES = `x-shared: &shared { image: demo:2, environment: { SHARED: "1" }, command: [shared] }
networks:
  one: { driver: overlay, attachable: true, labels: ["a=b"], driver_opts: { com.docker.network.driver.mtu: 1400 } }
  two:
  named: { name: quite-another, internal: true, ipam: { driver: default, config: [{ subnet: 10.77.0.0/24 }] } }
  outer: { external: true }
  nodes: { external: true, name: host }
  old: { external: { name: outer } }
volumes:
  vol:
  named: { name: my-app-data, labels: { a: b } }
  driven: { driver: local, driver_opts: { type: nfs, o: "addr=10.40.0.199,nolock", device: ":/docker/example" } }
  outer: { external: true }
  renamed: { external: true, name: actual-name-of-volume }
  old: { external: { name: volume-of-old } }
secrets:
  s: { external: true }
  old: { external: { name: s } }
  filed: { file: ./secret.txt, labels: { a: b } }
  named: { name: my_own_name, file: ./secret.txt }
configs:
  c: { external: true }
  filed: { file: ./config.txt, template_driver: golang }
`
