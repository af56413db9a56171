/**
 * The commands of the quick start. `quickstart.sh` chooses the kind of hosts, and provides the programs that they need.
 *
 *     main.ts [--containers STATE_DIRECTORY] COMMAND [NODE]
 *
 * With containers, the checkout has no node_modules. So this program imports no package.
 */
import { spawnSync } from 'node:child_process'
import { existsSync, readFileSync, renameSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { parseArgs } from 'node:util'
import { ANTI_SPOOFING } from '../../src/machines/preflight/index.ts'
import { messageOf } from '../../src/shared/base/errors.ts'
import { ContainerHosts } from './containers.ts'
import { requestLink } from './dashboard.ts'
import { DEMO_NODES, deployDemo, formCluster, showDemo } from './demo.ts'
import { addressOf, isFree, run, type Hosts, type Node, type Ports } from './hosts.ts'
import { NamespaceHosts, removeNamespaceHosts } from './namespaces.ts'
import { essaim, readSwarm, startNodes, waitForLeader } from './nodes.ts'
import { say, step } from './output.ts'

const LAYOUTS = {
  up: DEMO_NODES,
  bare: [
    { name: 'node1', octet: 11 },
    { name: 'node2', octet: 12 },
    { name: 'node3', octet: 13 },
  ],
} as const
type Layout = keyof typeof LAYOUTS

/** Docker cannot publish more ports of a running container, so the list is fixed. A Mac keeps port 80 for root. */
const PORTS: Ports = new Map([
  [8000, 80],
  [8443, 443],
  ...Array.from({ length: 10 }, (_, index) => [8080 + index, 8080 + index] as const),
])
const LOG_LINES = 200

/** What a finished start has created. */
interface Setup {
  readonly layout: Layout
  /** The ports of `PORTS` that other programs had. */
  readonly busyPorts: readonly number[]
}

const { values, positionals } = parseArgs({ allowPositionals: true, options: { containers: { type: 'string' } } })
const [command = 'up', nodeName = ''] = positionals
const hosts: Hosts = values.containers === undefined ? new NamespaceHosts() : new ContainerHosts(values.containers)
/** Holds the `Setup`. If it is missing, an earlier start did not finish, and its nodes have no data of the user. */
const FINISHED = join(hosts.stateDir, 'finished')

function readSetup(): Setup {
  if (!existsSync(FINISHED)) throw new Error('the cluster is not running: deploy/quickstart.sh')
  const text = readFileSync(FINISHED, 'utf8')
  if (text === '')
    throw new Error('an earlier version has started this cluster. To delete it: deploy/quickstart.sh down')
  return JSON.parse(text) as Setup
}

async function up(layout: Layout): Promise<void> {
  if (!existsSync(FINISHED)) await create(layout)
  else if (readSetup().layout === layout) {
    await startNodes(hosts, LAYOUTS[layout])
    await waitForLeader(hosts, LAYOUTS[layout])
    step('the cluster exists already, and all its nodes run now')
  } else throw new Error('the quick start has other nodes already. To delete them: deploy/quickstart.sh down')
  await show()
}

async function create(layout: Layout): Promise<void> {
  const nodes = LAYOUTS[layout]
  // For containers, containers.sh has done this.
  if (hosts instanceof NamespaceHosts) await removeNamespaceHosts()
  const flags = await chooseFlags()
  const busyPorts: number[] = []
  for (const port of PORTS.keys()) if (!(await isFree(port))) busyPorts.push(port)
  step(`starting ${nodes.length} nodes; each is ${hosts.description}`)
  await hosts.create(nodes, new Map([...PORTS].filter(([port]) => !busyPorts.includes(port))), flags)
  await startNodes(hosts, nodes)
  if (layout === 'up') await formCluster(hosts)
  step('building the image essaim/demo:1 from busybox')
  // The other nodes fetch it from there.
  await run(hosts.enter(nodes[0], [join(hosts.examplesDir, 'demo-image.sh')]))
  if (layout === 'up') await deployDemo(hosts)
  writeFileSync(`${FINISHED}.new`, JSON.stringify({ layout, busyPorts } satisfies Setup), { flush: true })
  renameSync(`${FINISHED}.new`, FINISHED)
}

/**
 * Returns the flags with which essaimd runs on the nodes' kernel, and says what they will lack.
 * @throws if it cannot run there
 */
async function chooseFlags(): Promise<readonly string[]> {
  const findings = await hosts.examine()
  const unfit = findings.filter(({ verdict }) => verdict === 'unfit')
  const fatal = unfit.filter(({ purpose }) => purpose !== ANTI_SPOOFING)
  if (fatal.length > 0)
    throw new Error(
      fatal.map(({ name, purpose, detail, remedy }) => `${name} (for ${purpose}): ${detail}; ${remedy}`).join('\n'),
    )
  const limited = findings.filter(({ name, verdict }) => verdict === 'limited' && ['WireGuard', 'btrfs'].includes(name))
  for (const { name, purpose } of [...unfit, ...limited]) say(`The nodes lack ${name}, so they have no ${purpose}.`)
  return unfit.length > 0 ? ['--anti-spoofing=false'] : []
}

async function findManager(nodes: readonly Node[]): Promise<Node | undefined> {
  for (const node of nodes) if ((await readSwarm(hosts, node))?.ControlAvailable === true) return node
  return undefined
}

async function show(): Promise<void> {
  const { layout, busyPorts } = readSetup()
  const nodes = LAYOUTS[layout]
  const [first] = nodes
  const manager = await findManager(nodes)
  if (manager === undefined) {
    say('\nNo node is a manager that responds.')
    for (const node of nodes) say(`  ${node.name}  ${addressOf(node)}  ${(await hosts.isOn(node)) ? 'on' : 'off'}`)
  } else
    for (const listing of ['node', 'service', 'volume'])
      say(`\n$ essaim ${listing} ls\n${await essaim(hosts, manager, listing, 'ls')}`)
  say(`
Point docker and essaim at the cluster, or open a shell on a node:
  eval "$(deploy/quickstart.sh env)"
  deploy/quickstart.sh shell ${first.name}

The ports 8080 to 8089 of localhost lead to ${first.name}. So do 8000 and 8443, to its ports 80 and 443.`)
  if (busyPorts.length > 0) say(`These do not, because other programs had them at the start: ${busyPorts.join(', ')}`)
  if (layout === 'up') await showDemo(hosts)
  say('\nRemove the nodes and all their data:\n  deploy/quickstart.sh down')
  if (manager === undefined) return
  const link = await requestLink(hosts, manager)
  say(`\nOpen the dashboard. The link works once, and \`deploy/quickstart.sh status\` prints another:\n  ${link}`)
}

/** Returns the node that the command line names. */
function namedNode(): Node {
  const nodes: readonly Node[] = LAYOUTS[readSetup().layout]
  const node = nodes.find(({ name }) => name === nodeName)
  if (node === undefined) throw new Error(`name one of the nodes: ${nodes.map(({ name }) => name).join(', ')}`)
  return node
}

async function printEnvironment(): Promise<void> {
  const nodes = LAYOUTS[readSetup().layout]
  const node = nodeName === '' ? ((await findManager(nodes)) ?? nodes[0]) : namedNode()
  const quote = (word: string): string => `'${word.replaceAll("'", `'\\''`)}'`
  say('unset DOCKER_CONTEXT')
  for (const [name, value] of Object.entries(hosts.environment(node))) say(`export ${name}=${quote(value)}`)
  say(`export PATH=${quote(hosts.binDir)}:"$PATH"`)
}

async function openShell(): Promise<void> {
  const node = namedNode()
  if (!(await hosts.isOn(node)))
    throw new Error(`${node.name} is switched off: deploy/quickstart.sh start ${node.name}`)
  const [program, ...args] = hosts.enter(node, ['bash'], process.stdin.isTTY)
  process.exitCode = spawnSync(program, args, { stdio: 'inherit' }).status ?? 1
}

const COMMANDS: Readonly<Record<string, () => Promise<void>>> = {
  up: () => up('up'),
  bare: () => up('bare'),
  env: printEnvironment,
  status: show,
  shell: openShell,
  log: async () => say(await hosts.readLog(namedNode(), LOG_LINES)),
  async stop() {
    await hosts.stop(namedNode())
    step(`${nodeName} is switched off`)
  },
  async start() {
    await startNodes(hosts, [namedNode()])
    step(`${nodeName} is running`)
  },
  async down() {
    step('removing the nodes and their data')
    await removeNamespaceHosts()
    step('the cluster is removed')
  },
}

// The reader may close the pipe early, as in `| head`.
process.stdout.on('error', () => undefined)

try {
  await COMMANDS[command]?.()
} catch (error) {
  process.stderr.write(`\nquickstart: ${messageOf(error)}\n`)
  process.exitCode = 1
}
