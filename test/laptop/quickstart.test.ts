/** The quick start of a user who has only Docker and git. The tests build on each other. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { existsSync, readdirSync, readFileSync, rmSync, statSync } from 'node:fs'
import { createServer } from 'node:http'
import { join } from 'node:path'
import { after, before, test, type TestContext } from 'node:test'
import { setTimeout as delay } from 'node:timers/promises'
import { buildImage } from '../apps/images.ts'
import { DOCKER, eventually, ROOT, runCommand } from '../kit/cluster.ts'
import { followCourse } from '../kit/course.ts'
import { commandsOf } from '../kit/page.ts'
import { assertWelcome } from '../kit/welcome.ts'
import { Laptop, SAVED_IMAGE } from './laptop.ts'
import { serveRegistries } from './registries.ts'

const IN_CLUSTER = 'eval "$(deploy/quickstart.sh env)"'
const NODES = '$(docker ps --all --quiet)'
const RECOVERY_TIMEOUT_MS = 300_000
/** Longer than every timeout after which a node or a leader counts as lost. */
const SLEEP_MS = 60_000

const laptop = new Laptop()
const registries = await serveRegistries(process.env['ESSAIM_TEST_RELAYS'] ?? assert.fail('run npm run test:laptop'))
const stateDir = join(laptop.home, '.local/state/essaim-quickstart')

async function runAsRoot(program: string, ...args: readonly string[]): Promise<string> {
  const { status, stdout, stderr } = await runCommand(program, args, { timeoutMs: 600_000 })
  assert.equal(status, 0, stderr)
  return stdout.trim()
}

before(async () => {
  await laptop.startDocker()
  await laptop.importDebian()
})

after(async () => {
  await laptop.run('deploy/quickstart.sh down')
  registries.close()
  await laptop.remove()
})

/** Returns the number of this visit of the counter, once all nodes and tasks are back. */
async function countVisit(): Promise<number> {
  const isHealthy = async (): Promise<boolean> => {
    // The tutorial's migration is a job, which has no running task.
    const lists = 'docker node ls; docker service ls --filter mode=replicated'
    const { stdout } = await laptop.run(`${IN_CLUSTER}; ${lists}; curl -sf localhost:8080`)
    return stdout.match(/ Ready /g)?.length === 5 && !/ (\d+)\/(?!\1 )/.test(stdout) && stdout.includes('serves client')
  }
  await eventually('a healthy cluster', isHealthy, RECOVERY_TIMEOUT_MS)
  const page = await laptop.succeed('curl -sf --retry 9 --retry-all-errors http://localhost:8081/')
  return Number(/^visit (\d+)/.exec(page)?.[1])
}

async function assertDashboardNeedsLink(output: string, nodeCount = 5): Promise<void> {
  const [, origin = '', Code] = /(http:\/\/127\.0\.0\.1:\d+)\/#login=(\S+)$/m.exec(output) ?? assert.fail(output)
  assert.equal((await fetch(`${origin}/v1.47/nodes`)).status, 401)
  const login = await fetch(`${origin}/login`, { method: 'POST', headers: { origin }, body: JSON.stringify({ Code }) })
  const { Token } = (await login.json()) as { Token: string }
  const nodes = await fetch(`${origin}/v1.47/nodes`, { headers: { authorization: `Bearer ${Token}` } })
  assert.equal(((await nodes.json()) as unknown[]).length, nodeCount)
}

/** Listens as another program of the laptop, until the test ends. */
async function takePort(t: TestContext, port: number, host = '127.0.0.1'): Promise<void> {
  const other = createServer().listen({ host, port })
  await once(other, 'listening')
  t.after(() => other.close())
}

/** Waits for the nodes and the service of the guide for courses. */
async function awaitCourseCluster(): Promise<void> {
  const isBack = async (): Promise<boolean> => {
    const { stdout } = await laptop.run(`${IN_CLUSTER}; docker node ls; curl -sf localhost:8081`)
    return stdout.match(/ Ready /g)?.length === 3 && stdout.includes('serves client')
  }
  await eventually('the cluster of the course', isBack, RECOVERY_TIMEOUT_MS)
}

test('a fresh checkout starts a cluster with a dashboard, although other programs have some of its ports', async (t) => {
  await takePort(t, 8088, '::1')
  await takePort(t, 8089)
  const output = await laptop.succeed('deploy/quickstart.sh')
  assertWelcome(output)
  assert.match(await laptop.succeed('curl -sf http://localhost:8080'), /^task demo_web/)
  assert.match(output, /do not lead to the nodes: 8088, 8089$/m)
  await assertDashboardNeedsLink(output)
  assert.equal(existsSync(join(laptop.checkout, 'node_modules')), false)
  await laptop.succeed('docker images')
  await runAsRoot(DOCKER, 'save', '--output', SAVED_IMAGE, 'essaim-quickstart')
})

test('the nodes publish only on the loopback, get no file of the laptop, and demand a client certificate', async () => {
  const listed = await laptop.succeed(`docker inspect --format '{{json .HostConfig.PortBindings}}' ${NODES}`)
  assert.deepEqual(new Set(listed.match(/"HostIp":"[^"]*"/g)), new Set(['"HostIp":"127.0.0.1"']))
  const mounts = await laptop.succeed(`docker inspect --format '{{range .Mounts}}{{.Type}} {{end}}' ${NODES}`)
  assert.deepEqual(new Set(mounts.match(/\w+/g)), new Set(['volume']))

  const keys = join(stateDir, 'keys')
  const ping = `curl -sSf --cacert ${keys}/ca.pem https://127.0.0.1:23711/_ping`
  assert.equal(await laptop.succeed(`${ping} --cert ${keys}/cert.pem --key ${keys}/key.pem`), 'OK')
  assert.match((await laptop.run(ping)).stderr, /certificate required|reset by peer/)
  assert.notEqual((await laptop.run('curl -sf http://127.0.0.1:23711/_ping')).status, 0)
  for (const path of [stateDir, join(keys, 'key.pem')]) assert.equal(statSync(path).mode & 0o077, 0, path)
})

test("a node's own certificate does not open the API", async () => {
  const ping = 'curl -sSf --cacert ca.pem --cert server.pem --key server-key.pem https://127.0.0.1:2375/_ping'
  const { stdout, stderr } = await laptop.run('deploy/quickstart.sh shell worker1', `cd /etc/essaim-keys; ls; ${ping}`)
  assert.equal(stdout, 'ca.pem\nserver-key.pem\nserver.pem\n')
  assert.match(stderr, /unsupported certificate|reset by peer|Empty reply|unexpected eof/)
})

test('with sudo, the quick start neither starts a second cluster nor claims to remove this one', async () => {
  for (const command of ['down', 'up']) {
    const { status, stderr } = await runCommand(join(ROOT, 'deploy/quickstart.sh'), [command])
    assert.match(stderr, /a user has started a cluster in Docker/)
    assert.equal(status, 1)
  }
})

test('the examples of the README work in zsh', async () => {
  const commands = commandsOf(join(ROOT, 'README.md')).get('Try it') ?? []
  const output = await laptop.paste(commands.join('\n'))
  assert.match(output, /exist already.*^Hello, cluster$.*^Hello, world$/ms)
})

test('the commands of the tutorial print what it says, in zsh', async () => {
  const listResponses = (text: string): readonly string[] => text.match(/Guests: [^`\n]*|visit \d/g) ?? []
  const [start = [], ...later] = commandsOf(join(ROOT, 'docs/tutorial.md')).values()
  const load = `essaim load --input ${await buildImage('postgres')}`
  const script = [...start, load, ...later.slice(0, -1).flat()].join('\n')
  const promised = listResponses(readFileSync(join(ROOT, 'docs/tutorial.md'), 'utf8'))
  assert.deepEqual(listResponses(await laptop.paste(script)), promised)
})

test("containers use the name server of the laptop's Docker, and replicated volumes find a loop device", async () => {
  const lookup = await laptop.succeed(`${IN_CLUSTER}; docker run --rm essaim/demo:1 nslookup -type=a worker2.`)
  assert.match(lookup, /198\.18\.55\.22/)
  const mount = '--mount source=kept,target=/data,volume-driver=replicated'
  await laptop.succeed(`${IN_CLUSTER}; essaim service create --quiet --name kept ${mount} essaim/demo:1`)
})

test('a node loads an archive that is compressed with bzip2', async () => {
  const load = `${IN_CLUSTER}; docker save essaim/demo:1 | bzip2 | docker load`
  assert.match(await laptop.succeed(load), /^Loaded image: essaim\/demo:1$/m)
})

test('`docker stop` shuts a node down as `poweroff` does', async () => {
  await laptop.succeed('docker stop essaim-quickstart-worker2')
  const readMessage = `${IN_CLUSTER}; docker node inspect --format '{{.Status.Message}}' worker2`
  assert.match(await laptop.succeed(readMessage), /^shut(ting)? down/)
  await laptop.succeed('docker start essaim-quickstart-worker2')
})

test('the cluster keeps its data and its dashboard when Docker restarts', async () => {
  const visit = await countVisit()
  await laptop.stopDocker()
  assert.match((await laptop.run('deploy/quickstart.sh')).stderr, /Docker does not respond at unix:.*: start it/)
  await laptop.startDocker()
  assert.equal(await countVisit(), visit + 1)
  await assertDashboardNeedsLink(await laptop.succeed('deploy/quickstart.sh status'))
})

test('the cluster keeps its data when all nodes sleep', async () => {
  const visit = await countVisit()
  await laptop.succeed(`docker pause ${NODES}`)
  await delay(SLEEP_MS)
  await laptop.succeed(`docker unpause ${NODES}`)
  assert.equal(await countVisit(), visit + 1)
  await laptop.succeed(`${IN_CLUSTER}; docker service scale demo_web=4`)
})

test('while the first manager is off, `status` gives a dashboard that works', async () => {
  await laptop.succeed('deploy/quickstart.sh stop manager1')
  await assertDashboardNeedsLink(await laptop.succeed('deploy/quickstart.sh status'))
})

test('a user who has lost the keys is not given an empty cluster', async () => {
  const lost = await laptop.run('XDG_STATE_HOME=$HOME/elsewhere deploy/quickstart.sh')
  assert.match(lost.stderr, /Docker has the data of a quick start whose keys are not in/)
})

test('`down` removes everything, also in a terminal that points at the cluster', async () => {
  const output = await laptop.succeed(`${IN_CLUSTER}; deploy/quickstart.sh down 2>&1; deploy/quickstart.sh down`)
  assert.match(output, /docker still points at it in this terminal/)
  assert.equal(await laptop.succeed('docker ps -aq; docker volume ls -q; docker network ls -q -f type=custom'), '')
  assert.equal(await laptop.succeed("docker images --format '{{.Repository}}'"), 'debian\n')
  assert.deepEqual(readdirSync(join(stateDir, '..')), [])
  const isGone = async (): Promise<boolean> => !(await laptop.run('ps -eww -o command')).stdout.includes(stateDir)
  await eventually('the dashboard to end', isGone)
})

test('a student follows the guide for courses', async () => {
  await followCourse((script, input) => (input === undefined ? laptop.paste(script) : laptop.succeed(script, input)))
})

test('a node whose container was pruned returns with its data, although its port was taken meanwhile', async (t) => {
  const readId = `eval "$(deploy/quickstart.sh env node3)"; docker info --format '{{.Swarm.NodeID}}'`
  const id = await laptop.succeed(readId)
  await laptop.succeed('deploy/quickstart.sh stop node3; docker container prune --force')
  await takePort(t, 23713)
  await laptop.succeed('deploy/quickstart.sh stop node3; deploy/quickstart.sh status')
  assert.match(await laptop.succeed('deploy/quickstart.sh start node3'), /the API of node3 moves to port 23813/)
  assert.equal(await laptop.succeed(readId), id)
  await awaitCourseCluster()
})

test('a stopped node whose ports were taken meanwhile starts without them, and keeps its files', async (t) => {
  await laptop.succeed('deploy/quickstart.sh status')
  await laptop.succeed('deploy/quickstart.sh shell node1', 'echo mine >notes')
  await laptop.succeed('deploy/quickstart.sh stop node1')
  for (const port of [3000, 23711]) await takePort(t, port)
  assert.match(await laptop.succeed('deploy/quickstart.sh start node1'), /do not lead to the nodes: 3000$/m)
  assert.equal(await laptop.succeed('deploy/quickstart.sh shell node1', 'cat notes'), 'mine\n')
  await awaitCourseCluster()
  await assertDashboardNeedsLink(await laptop.succeed('deploy/quickstart.sh status'), 3)
})

test('the cluster returns after its containers, network and image were pruned, with the ports that are free again', async () => {
  for (const node of ['node1', 'node2', 'node3']) await laptop.succeed(`deploy/quickstart.sh stop ${node}`)
  // `docker system prune --all` would also delete the base image, which this laptop cannot pull.
  await laptop.succeed('docker container prune --force; docker network prune --force')
  await laptop.succeed('docker image prune --all --force --filter label=essaim.quickstart')
  await laptop.succeed('deploy/quickstart.sh bare')
  await awaitCourseCluster()
  assert.match(await laptop.succeed('deploy/quickstart.sh status'), /lead to node1: 3000, /)
})

test('a node whose volume was deleted does not start empty', async () => {
  await laptop.succeed('docker rm --force essaim-quickstart-node3; docker volume rm essaim-quickstart-node3')
  const { status, stderr } = await laptop.run('deploy/quickstart.sh start node3')
  assert.match(stderr, /no longer has the volume essaim-quickstart-node3.*quickstart\.sh down/)
  assert.equal(status, 1)
})

test('after a reset of Docker, the quick start says how to begin again', async () => {
  await laptop.succeed(`docker rm --force ${NODES}; docker volume rm $(docker volume ls --quiet)`)
  assert.match((await laptop.run('deploy/quickstart.sh bare')).stderr, /does not have the nodes.*quickstart\.sh down/)
  await laptop.succeed('deploy/quickstart.sh down')
})

test('an engine that reports to be rootless is refused, and so is one on another machine', async (t) => {
  const socket = join(laptop.home, 'rootless.sock')
  const engine = createServer((_request, response) => response.end('{"SecurityOptions":["name=rootless"]}'))
  await once(engine.listen({ path: socket, writableAll: true }), 'listening')
  t.after(() => engine.close())
  assert.match(
    (await laptop.run(`DOCKER_HOST=unix://${socket} deploy/quickstart.sh`)).stderr,
    /this Docker is rootless/,
  )
  assert.match((await laptop.run('DOCKER_HOST=ssh://server deploy/quickstart.sh')).stderr, /must run on this machine/)
})

test('without Docker, the quick start says what to install', async (t) => {
  t.after(() => runAsRoot('ln', '-s', DOCKER, join(laptop.commands, 'docker')))
  rmSync(join(laptop.commands, 'docker'))
  const { status, stderr } = await laptop.run('deploy/quickstart.sh')
  assert.equal(status, 1)
  assert.match(stderr, /^quickstart: Docker is missing: install Docker Desktop/)
})
