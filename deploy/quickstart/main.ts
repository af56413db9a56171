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
import { quoteWord } from '../../src/shared/syntax/shell.ts'
import { ContainerHosts } from './containers.ts'
import { deployDemo, formCluster } from './demo.ts'
import { run, type Hosts, type Node } from './hosts.ts'
import { LAYOUTS, type LayoutName } from './layouts.ts'
import { NamespaceHosts, removeNamespaceHosts } from './namespaces.ts'
import { findManager, waitForDaemons, waitForLeader } from './nodes.ts'
import { say, step } from './output.ts'
import { showMissingPorts, showStatus, showWelcome } from './screens.ts'

const LOG_LINES = 200

/** What a finished start has created. */
interface Setup {
  readonly layout: LayoutName
  /** The flags of each essaimd. */
  readonly flags: readonly string[]
}

const { values, positionals } = parseArgs({ allowPositionals: true, options: { containers: { type: 'string' } } })
const [command = 'up', nodeName = ''] = positionals
const hosts: Hosts = values.containers === undefined ? new NamespaceHosts() : new ContainerHosts(values.containers)
/** Holds the `Setup`. If it is missing, an earlier start did not finish, and its nodes have no data of the user. */
const FINISHED = join(hosts.stateDir, 'finished')

function readSetup(): Setup {
  if (!existsSync(FINISHED)) throw new Error('the cluster is not running: deploy/quickstart.sh')
  const text = readFileSync(FINISHED, 'utf8')
  const { layout, flags } = JSON.parse(text || '{}') as Partial<Setup>
  if (layout === undefined || flags === undefined)
    throw new Error('an earlier version has started this cluster. To delete it: deploy/quickstart.sh down')
  return { layout, flags }
}

async function startNodes(nodes: readonly Node[], { layout, flags }: Setup): Promise<void> {
  await hosts.start(nodes, LAYOUTS[layout], flags)
  await waitForDaemons(hosts, nodes)
}

async function up(layout: LayoutName): Promise<void> {
  const { nodes } = LAYOUTS[layout]
  if (!existsSync(FINISHED)) await create(layout)
  else if (readSetup().layout === layout) {
    await startNodes(nodes, readSetup())
    await waitForLeader(hosts, nodes)
    step('the nodes exist already, and all of them run now')
  } else throw new Error('the quick start has other nodes already. To delete them: deploy/quickstart.sh down')
  await showWelcome(hosts, layout)
}

async function create(layout: LayoutName): Promise<void> {
  const { nodes } = LAYOUTS[layout]
  // For containers, containers.sh has done this.
  if (hosts instanceof NamespaceHosts) await removeNamespaceHosts()
  const setup: Setup = { layout, flags: await chooseFlags() }
  step(`starting ${nodes.length} nodes; each is ${hosts.description}`)
  await hosts.create(LAYOUTS[layout])
  await startNodes(nodes, setup)
  if (layout === 'up') await formCluster(hosts)
  step('building the image essaim/demo:1 from busybox')
  // The other nodes fetch it from there.
  await run(hosts.enter(nodes[0], [join(hosts.examplesDir, 'demo-image.sh')]))
  if (layout === 'up') await deployDemo(hosts)
  writeFileSync(`${FINISHED}.new`, JSON.stringify(setup), { flush: true })
  renameSync(`${FINISHED}.new`, FINISHED)
  step(layout === 'up' ? 'the cluster is ready' : 'the nodes are ready')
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

/** Returns the node that the command line names. */
function namedNode(): Node {
  const { nodes } = LAYOUTS[readSetup().layout]
  const node = nodes.find(({ name }) => name === nodeName)
  if (node === undefined) throw new Error(`name one of the nodes: ${nodes.map(({ name }) => name).join(', ')}`)
  return node
}

async function printEnvironment(): Promise<void> {
  const { nodes } = LAYOUTS[readSetup().layout]
  const node = nodeName === '' ? ((await findManager(hosts, nodes)) ?? nodes[0]) : namedNode()
  say('unset DOCKER_CONTEXT')
  for (const [name, value] of Object.entries(hosts.environment(node))) say(`export ${name}=${quoteWord(value)}`)
  say(`export PATH=${quoteWord(hosts.binDir)}:"$PATH"`)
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
  status: () => showStatus(hosts, readSetup().layout),
  shell: openShell,
  log: async () => say(await hosts.readLog(namedNode(), LOG_LINES)),
  async stop() {
    await hosts.stop(namedNode())
    step(`${nodeName} is switched off`)
  },
  async start() {
    const setup = readSetup()
    const layout = LAYOUTS[setup.layout]
    await startNodes([namedNode()], setup)
    step(`${nodeName} is running`)
    if (namedNode() === layout.nodes[0]) showMissingPorts(layout, await hosts.listPorts(namedNode()))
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
