/**
 * Bugs that people have reported in other projects. Each script exits with status 0 if Essaim does not have the bug.
 */
import assert from 'node:assert/strict'
import { after, before, test } from 'node:test'
import { TestCluster } from '../kit/cluster.ts'
import { Shell } from '../kit/shell.ts'

const PRELUDE = String.raw`
create() { name=$1; shift; essaim service create -q --name $name --stop-signal KILL --update-monitor 1ms "$@" demo:1 sleep 999 >/dev/null; }
update() { essaim service update -q "$@" >/dev/null; }
inside() { name=$1; shift; docker exec $name sh -c "$*"; }
until_ok() { for _ in $(seq 300); do "$@" && return; sleep 0.2; done; return 1; }
same() { [ "$1" = "$2" ] || { echo "'$1' is not '$2'"; return 1; }; }
deploy() { printf 'services:\n  app:\n    image: demo:1\n    command: sleep 999\n    stop_signal: KILL\n    %s\n' "$2" >$1.yml; essaim stack deploy -c $1.yml $1; }
`

const REPORTS: Readonly<Record<string, string>> = {
  'moby 25404: --env-add replaces a variable': `create a -e A=1; update --env-add A=2 a
    same "$(docker service inspect -f '{{.Spec.TaskTemplate.ContainerSpec.Env}}' a)" '[A=2]'`,
  'moby 32344: an update without a change restarts no task with several variables': `create b -e Z=1 -e A=2 -e M=3
    for _ in 1 2 3; do docker service update -d b; update b; done; same "$(docker service ps -q b | wc -l)" 1`,
  'moby 28039: updates in quick succession converge': `create c
    for n in 1 2 3 4 5 6; do essaim service update -d --env-add N=$n c; done; until_ok inside c '[ $N = 6 ]'`,
  'moby 29802: one update removes a secret and adds it with another target': `echo one | docker secret create s -
    create d --secret s; update --secret-rm s --secret-add source=s,target=t d; same "$(inside d ls /run/secrets)" t`,
  'classicswarm 2878: one update exchanges several configs': `for n in 1 2 3 4; do echo $n | docker config create c$n -; done
    create e --config src=c1,target=/x --config src=c2,target=/y
    update --config-rm c1 --config-rm c2 --config-add src=c3,target=/x --config-add src=c4,target=/y e
    same "$(inside e cat /x /y | xargs)" '3 4'`,
  'moby 41804: a rollback starts the broken version only once': `create f --update-failure-action rollback --update-monitor 30s --rollback-monitor 1ms
    if update --args false f; then exit 1; fi; same "$(docker service ps f | grep -c Failed)" 1`,
  'docker/cli 2979: the command of a failing job ends with an error': `status=0
    timeout 60 essaim service create -q --name g --mode replicated-job --restart-condition none demo:1 false || status=$?
    same $status 1`,
  'docker/cli 4678: the logs of a finished service end': `essaim service create -q --name h --mode replicated-job demo:1 echo done
    for _ in 1 2 3 4 5 6 7; do same "$(timeout 30 docker service logs --raw h)" done; done`,
  'swarmkit 1956: the logs of a service that was just created end': `docker service create -d --name i --replicas 3 demo:1 sleep 999
    timeout 30 docker service logs i; docker service rm i`,
  'swarmpit 135: followed logs continue after an update': `essaim service create -q --name j --stop-signal KILL -e V=1 demo:1 sh -c 'echo v$V; sleep 999'
    docker service logs -f j >j.log 2>&1 & trap "kill $!" EXIT
    until_ok grep -q v1 j.log; update --env-add V=2 j; until_ok grep -q v2 j.log`,
  'compose 9425 and 7456: a tmpfs at /dev/shm takes a quoted size': `deploy k 'volumes: [{ type: tmpfs, target: /dev/shm, tmpfs: { size: "8388608" } }]'
    inside k_app grep /dev/shm /proc/mounts | tail -1 | grep size=8192k`,
  'compose 3339: a tmpfs in the short form has its size': `deploy l 'tmpfs: ["/tmp:size=2m"]'; inside l_app grep size=2048k /proc/mounts`,
  'docker/cli 698: a tmpfs has its mode': `deploy m 'volumes: [{ type: tmpfs, target: /t, tmpfs: { mode: 0750 } }]'
    same "$(inside m_app stat -c %a /t)" 750`,
  'compose 11843: an env_file may be optional': `deploy n 'env_file: [{ path: ./missing, required: false }]'`,
  'moby 41923: a stack has its ulimits': `deploy o 'ulimits: { nofile: { soft: 512, hard: 900 }, core: 0 }'
    same "$(inside o_app 'ulimit -n; ulimit -Hn; ulimit -c' | xargs)" '512 900 0'`,
  'moby 15952: the old name of a renamed container is free': `docker run -d --name p1 demo:1 sleep 999; docker rename p1 p2; docker run --name p1 demo:1 true`,
  "moby 30090: a container in another's network can be renamed": `docker run -d --name q1 demo:1 sleep 999
    docker run -d --name q2 --net container:q1 demo:1 sleep 999; docker rename q2 q3; docker exec q3 true`,
  'moby 33661: network connect adds an alias to a created container': `docker network create -d overlay --attachable r
    for n in 1 2; do docker create --network r --name r$n demo:1 sleep 999; docker network connect --alias alias$n r r$n; docker start r$n; done
    until_ok docker exec r1 nslookup -type=a alias2.`,
  'libnetwork 1548: an alias may equal the name': `docker network create s; docker run -d --net s --net-alias s1 --name s1 demo:1 sleep 999
    same "$(docker run --net s demo:1 nslookup -type=a s1. | grep -c '^Name')" 1`,
  'moby 9998: cp reads the real /etc/hostname': `docker run -d --name t1 --hostname tee demo:1 sleep 999; docker cp t1:/etc/hostname name; same "$(cat name)" tee`,
}

let cluster: TestCluster
before(async () => {
  cluster = await TestCluster.start({ name: 'reports', hosts: ['m1'] })
  await Promise.all([cluster.formSwarm(['m1']), cluster.importDemoImage('full:1')])
  // Without the image's health check, which waits for a web server.
  using shell = new Shell(cluster.host('m1'))
  await shell.run("printf 'FROM full:1\\nHEALTHCHECK NONE' | essaim build -q -t demo:1 -")
})
after(() => cluster[Symbol.asyncDispose]())

for (const [report, script] of Object.entries(REPORTS))
  test(report, async () => {
    using shell = new Shell(cluster.host('m1'))
    const { status, stdout, stderr } = await shell.try(`${PRELUDE}\n${script}`)
    assert.equal(status, 0, `${stdout}${stderr}`)
  })

test('status names a plain container that crashes in a loop, and a process that was killed for lack of memory', async () => {
  using shell = new Shell(cluster.host('m1'))
  await shell.run(`${PRELUDE}
    docker run -d --name looper --restart always demo:1 sh -c 'exit 3'
    create hungry --limit-memory 8m --restart-delay 1ms; inside hungry 'exec tail /dev/zero' || true
    says() { essaim status | grep -q "$1"; }
    until_ok says 'looper exits with code 3'
    until_ok says 'A process of service hungry was killed'`)
})
