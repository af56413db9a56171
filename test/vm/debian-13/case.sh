#!/bin/bash
# Uses the package in the virtual machine. A boot takes minutes, so the later checks also run after a failure.
export DOCKER_HOST=unix:///run/essaim.sock DOCKER_BUILDKIT=0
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

build_image() {
  mkdir -p /srv/app
  /usr/lib/essaim/deploy/examples/demo-image.sh --tar /srv/app/files.tar
  printf 'FROM scratch\nADD files.tar /\nRUN echo built >/file && busybox chown 33:33 /file\n' >/srv/app/Dockerfile
  docker build --tag app /srv/app
}

start_service() {
  docker swarm init --advertise-addr 192.0.2.11 --dispatcher-heartbeat 60s &&
    docker service create --detach --no-resolve-image --name counter --publish 8080:80 --mount source=visits,target=/data \
      app httpd -f -p 80 -h /counter &&
    eventually ip netns exec outside timeout 30 busybox wget -qO- http://192.0.2.11:8080/
}

deploy_stack() {
  cat >/srv/app/compose.yaml <<END
services:
  web: { build: ., command: httpd -f -p 80 -h /counter, ports: ['8081:80'], volumes: ['data:/data'] }
volumes: { data: {} }
END
  essaim stack deploy --compose-file /srv/app/compose.yaml shop &&
    eventually ip netns exec outside timeout 30 busybox wget -qO- http://192.0.2.11:8081/
}

signal_child='cat /proc/self/attr/current; sleep 999 >/dev/null 2>&1 & kill $! && wait $!; echo status $?'

echo "$(uname -rm), $(crun --version | head -n 1)"
essaimd --host $DOCKER_HOST >/var/log/essaimd.log 2>&1 &
touch /tmp/file
check "Ubuntu's rule takes root's capabilities in bwrap" 'not permitted' sh -c '! bwrap --bind / / --cap-add ALL chown 33 /tmp/file'
check "Debian's profile for crun is loaded" crun grep '^crun ' /sys/kernel/security/apparmor/profiles
eventually test -S /run/essaim.sock
check 'essaimd starts, and uses AppArmor' apparmor eventually docker info --format '{{.SecurityOptions}}'
check 'an image is built' 'Successfully tagged' build_image
check 'files keep their owner' '^33:33$' docker run --rm app busybox stat -c %u:%g /file
check 'processes signal each other under no-new-privileges' '^docker-default.*status 143' \
  docker run --rm --security-opt no-new-privileges app sh -c "$signal_child"
touch /usr/bin/crun
check 'they still do after an update of crun' '^docker-default .enforce.*status 143' \
  docker run --rm --security-opt no-new-privileges app sh -c "$signal_child"
check "they do where crun's profile is stacked on ours" '&.*status 143' aa-exec --profile 'docker-default//&crun' -- sh -c "$signal_child"
check 'a container starts under tini' . docker run --detach --init --memory 64m --security-opt no-new-privileges --name idle app sleep 9999
check 'the processes of an exec signal each other' '^docker-default.*status 143' docker exec idle sh -c "$signal_child"
check 'it stops gracefully' 143 sh -c 'docker stop --time 120 idle && docker wait idle'
check 'system check starts a container' 'has run' essaim system check
check 'a service responds on its published port' 'visit [0-9]' start_service
check 'its volume has the data' UTC docker run --rm --volume visits:/data:ro app cat /data/visits
check 'a stack is built, and responds' 'visit [0-9]' deploy_stack
task=$(docker ps --quiet --filter name=shop_web)
check "its root is not the host's" '^ *0 +[1-9]' docker exec "$task" cat /proc/self/uid_map
check 'a file is copied out of it' built sh -c "docker cp $task:/file - | tar -xO"

if [ $failures = 0 ]; then
  echo 'all checks have passed'
else
  tail -n 40 /var/log/essaimd.log
  dmesg | grep DENIED | tail -n 20
fi
