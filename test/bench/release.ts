/**
 * Measures a release that changes one line of an application of 200 MB, with three replicas on three nodes. The time
 * runs from the command until every node gives only the new response. It does not include the time for watching.
 *
 * Peer: `docker build`, `push` and `stack deploy` on a swarm of three dockerd 26.1, in the same run. The peer has its
 * fastest settings: it replaces all tasks at the same time, publishes host ports, and reaches the registry over
 * loopback. So unlike Essaim, it loses requests. `scripts/install-test-packages.sh bench` installs it.
 *
 *     npm run bench -- release [--json] [--rounds 5] [--files 2000] [--peer dockerd|uncontained]
 *
 * With `--peer uncontained`, the peer is a second cluster of Essaim, whose stack is not contained.
 */
import { randomBytes } from 'node:crypto'
import { mkdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { parseArgs } from 'node:util'
import { eventually } from '../kit/cluster.ts'
import { formSwarm, startPair, type BenchEngine } from './kit/engines.ts'
import { alternate, rowsOf, timed } from './kit/rounds.ts'
import { print } from './kit/rows.ts'

const { values: options } = parseArgs({
  options: {
    json: { type: 'boolean' },
    peer: { type: 'string', default: 'dockerd' },
    rounds: { type: 'string', default: '5' },
    files: { type: 'string', default: '2000' },
  },
})

const REGISTRY = '127.0.0.1:5000'
/** Dependencies, as in `node_modules`: files of 100 kB, half of which compresses well. */
const FILES = Number(options.files)
const FILE_BYTES = 100_000
const SERVER = `command: [sh, -c, 'trap "exit 0" TERM; httpd -f -p 80 -h /app & wait']`

function writeProject(directory: string, base: string): void {
  for (const name of ['vendor', 'src']) mkdirSync(join(directory, name), { recursive: true })
  for (let index = 0; index < FILES; index += 1)
    writeFileSync(join(directory, 'vendor', `${index}.js`), randomBytes(FILE_BYTES / 2).toString('hex'))
  writeFileSync(join(directory, 'Dockerfile'), `FROM ${base}\nCOPY vendor /vendor\nCOPY src /app\n`)
  const ours = `{ build: ., ${SERVER}, ports: ['8080:80'], deploy: { replicas: 3 } }`
  writeFileSync(join(directory, 'compose.yaml'), `services:\n  web: ${ours}\n`)
  const deploy = '{ mode: global, endpoint_mode: dnsrr, update_config: { parallelism: 0, monitor: 1ms } }'
  const port = '{ target: 80, published: 8080, mode: host }'
  const peer = `{ image: '${REGISTRY}/app', ${SERVER}, ports: [${port}], deploy: ${deploy} }`
  writeFileSync(join(directory, 'swarm.yaml'), `services:\n  web: ${peer}\n`)
}

/** Each node gets a registry on its loopback address, which dockerd trusts. They share one directory. */
function startRegistries(nodes: readonly BenchEngine[], directory: string): void {
  const storage = `{ filesystem: { rootdirectory: '${directory}/registry' } }`
  writeFileSync(`${directory}/registry.yml`, `version: 0.1\nstorage: ${storage}\nhttp: { addr: '${REGISTRY}' }\n`)
  for (const { host } of nodes)
    host.spawn(['docker-registry', 'serve', `${directory}/registry.yml`], { logFile: '/dev/null' })
}

/** A node spreads new connections over all replicas, so three responses in a row come from all of them. */
async function untilResponse(nodes: readonly BenchEngine[], response: string): Promise<void> {
  const urls = nodes.flatMap(({ host }) => Array<string>(3).fill(`http://${host.address}:8080/`))
  const ask = (): Promise<string> => nodes[0]!.host.run(['curl', '--silent', '--max-time', '2', ...urls])
  await eventually(`the response ${response}`, async () => (await ask()) === response.repeat(urls.length), 300_000)
}

if (!['dockerd', 'uncontained'].includes(options.peer)) throw new Error('--peer is one of: dockerd, uncontained')
const isUncontained = options.peer === 'uncontained'
await using pair = await startPair({ peer: false })
const project = join(pair.directory, 'project')
const ours = [pair.ours, await pair.addEssaimd(), await pair.addEssaimd()]
const addPeer = (): Promise<BenchEngine> => (isUncontained ? pair.addEssaimd() : pair.addPeer())
const peers = [await addPeer(), await addPeer(), await addPeer()]
writeProject(project, pair.image)
if (peers[0]!.kind === 'dockerd') startRegistries(peers, pair.directory)
await Promise.all([formSwarm(ours), formSwarm(peers)])
if (isUncontained) await peers[0]!.essaim('stack', 'contain', '--off', 'app')

const deployWithEssaim = (manager: BenchEngine): Promise<void> =>
  manager.essaim('stack', 'deploy', '-c', join(project, 'compose.yaml'), 'app')

async function deployWithDocker(manager: BenchEngine): Promise<void> {
  await manager.docker('build', '--quiet', '--tag', `${REGISTRY}/app`, project)
  await manager.docker('push', '--quiet', `${REGISTRY}/app`)
  await manager.docker('stack', 'deploy', '--detach=false', '--quiet', '-c', join(project, 'swarm.yaml'), 'app')
}

async function release(manager: BenchEngine, response: string): ReturnType<typeof timed> {
  writeFileSync(join(project, 'src/index.html'), response)
  const isOurs = manager === pair.ours
  const deployed = manager.kind === 'dockerd' ? deployWithDocker(manager) : deployWithEssaim(manager)
  const [measured] = await Promise.all([timed(manager, () => untilResponse(isOurs ? ours : peers, response)), deployed])
  process.stderr.write(
    `${isOurs ? 'ours' : 'peer'}, ${response}: ${measured.seconds.toFixed(1)} s, ${measured.cpuSeconds.toFixed(1)} s of CPU on the manager\n`,
  )
  return measured
}

const managers = [pair.ours, peers[0]!]
const first = await alternate(managers, 1, (manager) => release(manager, 'first'))
const changes = await alternate(managers, Number(options.rounds), (manager, round) => release(manager, `v${round}`))
print([...rowsOf('the first release', first).slice(0, 1), ...rowsOf('a release of one line', changes).slice(0, 1)])
