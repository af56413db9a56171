#!/bin/bash
# Runs containers in user namespaces on Debian's own kernel, with AppArmor and cgroup version 2:
#     npm run build && npm run test:vm -- --shell test/vm/user-namespaces.sh
# A boot takes minutes, so the later checks also run after a failure.
export DOCKER_HOST=unix:///run/essaim.sock PATH=$PWD/bin:$PATH
failures=0

# check TITLE PATTERN COMMAND...: the command must succeed, and its output must match.
check() {
  local output
  if output=$("${@:3}" 2>&1) && [[ $output =~ $2 ]]; then
    echo "ok at $SECONDS s: $1"
  else
    printf 'FAILED at %s s: %s\n%s\n' $SECONDS "$1" "$output"
    failures=$((failures + 1))
  fi
}

eventually() {
  for _ in {1..60}; do
    "$@" 2>/dev/null && return
    sleep 5
  done
  "$@"
}

uname -r
# Before Linux 6.3, a tmpfs has no idmapped mounts.
modprobe loop
truncate --size 20G /tmp/disk
mkfs.ext4 -q -E lazy_journal_init /tmp/disk
mount -o loop,noinit_itable /tmp/disk /var/lib/essaim
# As with systemd.
mount --make-rshared /
echo nobody:300000:65536 | tee /etc/subuid >/etc/subgid
essaimd --host $DOCKER_HOST --userns-remap nobody >/tmp/essaimd.log 2>&1 &
deploy/examples/demo-image.sh --tar /tmp/files.tar
eventually test -S /run/essaim.sock
check 'an image is imported' sha256 docker import /tmp/files.tar app:1

report='echo >/data/new; echo >>/etc/passwd
  echo $(cat /proc/1/uid_map /proc/sys/net/ipv4/tcp_keepalive_time /sys/fs/cgroup/memory.max; busybox stat -c %u /data/new) >/dev/stdout'
for runtime in crun runc; do
  check "$runtime starts a container" . docker run --detach --name $runtime --runtime $runtime --volume $runtime:/data \
    --memory 64m --ulimit memlock=-1 --sysctl net.core.somaxconn=1024 --sysctl net.ipv4.tcp_keepalive_time=777 app:1 sleep 9999
  check 'it has its ids and settings' '^0 300000 65536 777 67108864 0$' docker exec $runtime sh -ec "$report"
done

mkdir -p /tmp/context/files
mknod /tmp/context/files/disk b 8 0
tar -cf /tmp/context/files.tar -C /tmp/context/files --owner 4294967294 --group 6 disk
printf 'FROM app:1 AS first\nCOPY --chown=7 Dockerfile /own\nFROM app:1\nCOPY --from=first /own /\nADD files.tar /\n' >/tmp/context/Dockerfile
check 'COPY and ADD work on mapped layers' 'Successfully tagged' essaim build --tag built:1 /tmp/context
check 'they have no user 0' '^0$' sh -c "grep -c 'user 0 on this node' /tmp/essaimd.log || true"
check 'the image starts' . docker run --detach --name built --userns host built:1 sleep 9999
check 'docker cp writes to a running container' '' sh -c 'docker cp - built:/bin </tmp/context/files.tar'
check 'all files have their owners' '^7 -.{10}4294967294 b.{10}4294967294 b' docker exec built busybox stat -c '%u %A' /own /disk /bin/disk
check 'docker cp reads from a user namespace' root sh -c 'docker cp crun:/etc/passwd - | tar -xO'

cat >/tmp/compose.yaml <<'END'
services:
  web:
    image: app:1
    command: [httpd, -f, -h, /counter]
    sysctls: { net.core.somaxconn: 1024, net.ipv4.tcp_keepalive_time: 777 }
    ports: ['8080:80']
    volumes: ['data:/data']
    deploy: { resources: { limits: { memory: 64m } } }
volumes: { data: {} }
END
report_from_task() { docker exec "$(docker ps --quiet --filter name=shop_web)" sh -ec "$report"; }
ip link add outer up type dummy
ip address add 192.0.2.11/24 dev outer
check 'a swarm starts' . docker swarm init --advertise-addr 192.0.2.11 --dispatcher-heartbeat 60s
check 'a stack is deployed' . essaim stack deploy --detach -c /tmp/compose.yaml shop
check "its task has the stack's ids" '^0 1[0-9]{9} 1048576 777 67108864 0$' eventually report_from_task
check 'it responds on its published port' 'visit [0-9]' eventually busybox wget -qO- http://192.0.2.11:8080/

[ $failures = 0 ] || { tail -n 40 /tmp/essaimd.log; exit 1; }
