/**
 * Moves a Compose project with many settings. Its container and a client must see the same before the move, after it,
 * and after the first deployment of the same file. The cases build on each other.
 */
import assert from 'node:assert/strict'
import { mkdirSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import { findToken } from '../kit/consent.ts'
import { eventually, runCommand, TestCluster, type TestHost } from '../kit/cluster.ts'
import { COMPOSE } from '../kit/docker-compose.ts'
import { Laptop, startDockerd } from '../kit/docker-hosts.ts'

/** `app` saves a line in `db` a second after its stop signal, and cannot start without it. */
const formatProject = (directory: string): string => `
services:
  db:
    image: box:1
    entrypoint: [sh, -c, 'echo x >/forgotten; exec busybox nc -ll -p 5000 -e sh -c "busybox head -n 1 >>/data/log"']
    stop_signal: SIGKILL
    healthcheck: { disable: true }
    volumes: [/data]
    cpu_shares: 512
  app:
    image: box:1
    entrypoint: [sh, -ec]
    command:
      - |
        test ! -e /site/broken
        busybox nc database 5000 </dev/null
        trap 'sleep 1; echo saved | busybox nc database 5000; exit' USR1
        httpd -f -p 8000 -h /site & wait
    depends_on: [db]
    links: ['db:database']
    stop_signal: SIGUSR1
    stop_grace_period: 30s
    healthcheck: { test: [CMD, busybox, pidof, httpd], interval: 1s, timeout: 20s, retries: 20 }
    init: true
    user: '7:8'
    group_add: ['50']
    hostname: counter
    working_dir: /site
    environment: { GREETING: hello }
    extra_hosts: ['mail:192.0.2.25']
    dns_search: [shop.example]
    cap_drop: [NET_RAW]
    cap_add: [SYS_NICE]
    security_opt: ['no-new-privileges:true']
    read_only: true
    tmpfs: ['/scratch:size=2m']
    shm_size: 8m
    sysctls: { net.core.somaxconn: 77 }
    ulimits: { locks: { soft: 100, hard: 200 } }
    mem_limit: 64m
    cpus: 0.5
    pids_limit: 99
    oom_score_adj: 300
    devices: ['/dev/zero:/dev/sensor']
    volumes: ['${directory}:/site']
    ports: ['8080:8000', '127.0.0.1:8081:8000']`

const SURVEY = String.raw`busybox id -u; busybox id -G; hostname; pwd; echo $GREETING; cat /proc/1/comm /proc/1/oom_score_adj /proc/sys/net/core/somaxconn
  busybox grep -h -e mail -e search -e CapBnd -e NoNewPrivs -e 'file locks' /etc/hosts /etc/resolv.conf /proc/1/status /proc/1/limits
  busybox stat -f -c '%n %b' /scratch /dev/shm; busybox stat -c %t,%T /dev/sensor; busybox touch /file 2>&1
  for name in db database shop-db-1; do busybox nc $name 5000 </dev/null && echo $name responds; done
  cd /sys/fs/cgroup; cat memory.max cpu.max pids.max memory/memory.limit_in_bytes cpu/cpu.cfs_quota_us pids/pids.max 2>/dev/null; true`

let cluster: TestCluster
let laptop: Laptop
let m1: TestHost, old: TestHost
let directory: string
let move: string
let original: string

const findId = (engine: TestHost, name: string): Promise<string> =>
  engine.docker('ps', '-q', '--filter', `name=shop.${name}`)
const readLog = async (engine: TestHost): Promise<string> =>
  engine.docker('exec', await findId(engine, 'db'), 'cat', '/data/log')
const untilHealthy = (): Promise<unknown> =>
  eventually('the app', async () => (await old.docker('ps', '-q', '--filter', 'health=healthy')) !== '')

async function observe(engine: TestHost): Promise<string> {
  const visit = (port: number): Promise<string> =>
    cluster.curl(`http://${engine.address}:${port}/`).catch(() => 'closed')
  return [
    await engine.docker('exec', await findId(engine, 'app'), 'sh', '-c', SURVEY),
    await visit(8080),
    await visit(8081),
    await engine.host.run(['curl', '--silent', 'http://127.0.0.1:8081/']),
  ].join('\n')
}

before(async () => {
  cluster = await TestCluster.start({ name: 'lmigf', prefix: '198.18.216', hosts: ['m1'] })
  m1 = cluster.host('m1')
  laptop = new Laptop(cluster)
  old = await startDockerd(cluster, await cluster.network.addHost('old', 21))
  await Promise.all([cluster.formSwarm(['m1']), cluster.importDemoImage('box:1', [old]), laptop.allowSsh([m1.host])])
  directory = join(old.host.stateDir, 'shop')
  mkdirSync(directory)
  writeFileSync(join(directory, 'index.html'), 'open')
  writeFileSync(join(directory, 'compose.yaml'), formatProject(directory))
  const env = { DOCKER_HOST: `unix://${old.socket}` }
  const { status, stderr } = await runCommand(COMPOSE, ['-f', join(directory, 'compose.yaml'), 'up', '-d'], { env })
  assert.equal(status, 0, stderr)
  await untilHealthy()
  original = await observe(old)
  assert.match(original, /database responds[^]*open\nclosed\nopen$/)
  move = `essaim migrate --from unix://${old.socket} shop`
})
after(() => cluster[Symbol.asyncDispose]())

test('after Ctrl-C, which also kills tee and ssh, the project runs in Docker again and has saved its state', async () => {
  const overSsh = move.replace('essaim', `essaim --host ssh://root@${m1.address}${m1.socket}`)
  const line = `bash -c 'trap : INT; ${overSsh} | tee /dev/null; exit \${PIPESTATUS[0]}'`
  const { status, stdout } = await laptop.run(line, { interrupt: [/Copy the rest/, 'SIGINT'] })
  assert.equal(status, 130)
  assert.match(stdout, /shop_db: its cpu_shares has no effect/)
  assert.match(stdout, /shop_db has written files outside its volumes, which stay in Docker: \/forgotten;/)
  assert.doesNotMatch(stdout, /shop_app has written/)
  assert.equal(await observe(old), original)
  assert.equal(await readLog(old), 'saved')
})

test('a killed move is a problem in status, and an undo fails if a container does not keep running', async () => {
  await laptop.run(move, { interrupt: [/Copy the rest/, 'SIGKILL'] })
  assert.match((await laptop.run('essaim status')).stdout, /The move of shop from Docker is not finished/)
  writeFileSync(join(directory, 'broken'), '')
  const { status, stderr } = await laptop.run(`${move} --undo`)
  rmSync(join(directory, 'broken'))
  await old.docker('start', 'shop-app-1')
  await untilHealthy()
  assert.equal(status, 1)
  assert.match(stderr, /shop-app-1 has exited with status 1/)
})

test('the container and a client see the same after the move', async () => {
  await laptop.succeed(move)
  assert.equal(await observe(m1), original)
  assert.match(await readLog(m1), /^saved\nsaved\nsaved/)
  assert.doesNotMatch((await laptop.run('essaim status')).stdout, /The move/)
})

const readConstraints = (): Promise<string> =>
  m1.docker('service', 'inspect', '--format', '{{json .Spec.TaskTemplate.Placement}}', 'shop_app')

test('they see the same after the first deployment, which keeps the constraint and the volume', async () => {
  const deploy = `essaim stack deploy --detach=false --compose-file ${directory}/compose.yaml shop 2>&1`
  await laptop.succeed(`${deploy} --confirm ${findToken((await laptop.run(deploy)).stdout)}`)
  assert.equal(await observe(m1), original)
  assert.match(await readLog(m1), /^saved\nsaved\nsaved/)
  assert.match(await readConstraints(), /node.id ==/)
  assert.match(await laptop.succeed(deploy), /Nothing to change/)
})

test("docker's client keeps the constraint too, until the user removes it", async () => {
  // The release has made the migration's constraint its own.
  await laptop.succeed('essaim stack rollback shop')
  const file = join(directory, 'stack.yaml')
  writeFileSync(file, `{ version: '3.8', services: { app: { image: 'box:1', volumes: ['${directory}:/site'] } } }`)
  const deploy = () => m1.tryDocker('stack', 'deploy', '--compose-file', file, 'shop')
  assert.equal((await deploy()).status, 0)
  assert.match(await readConstraints(), /node.id ==/)
  const constraint = /node.id == \w+/.exec(await readConstraints())?.[0]
  await laptop.succeed(`essaim service update --detach --constraint-rm '${constraint}' shop_app`)
  assert.equal((await deploy()).status, 0)
  assert.doesNotMatch(await readConstraints(), /node.id/)
})
