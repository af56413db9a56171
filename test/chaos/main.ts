/**
 * `npm run chaos`: a real cluster under random faults and changes. See docs/design/testing.md.
 *
 *     npm run chaos -- [--minutes 10] [--seed 1] [--managers 5] [--workers 10] [--recovery-seconds 240]
 *                      [--faults A,B] [--operations A,B] [--plant BUG] [--driver replicated] [--soak]
 *
 * The seed decides faults and operations, but not how the machine schedules them: a finding may need several runs.
 * After a finding, the status is 1, and the logs are kept in ESSAIM_TEST_LOGS or a temporary directory.
 */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { existsSync, mkdirSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { parseArgs } from 'node:util'
import { writeDemoRootfs } from '../../deploy/quickstart/demo-image.ts'
import { messageOf } from '../../src/shared/base/errors.ts'
import { runCommand, TestCluster } from '../kit/cluster.ts'
import { buildEdited } from '../kit/edited-source.ts'
import { assertNoFaults, readFaultLines } from '../kit/logged-faults.ts'
import { OLD_BUGS } from '../kit/old-bugs.ts'
import { watch } from './checks.ts'
import { DRIVERS, type DriverName } from './data.ts'
import { OWNER_FAULTS } from './faults.ts'
import { Machine } from './machine.ts'
import { OPERATIONS, type Operation } from './operations.ts'
import { FAULT_NAMES, formCluster, LOST_QUORUM, runRounds } from './rounds.ts'
import { LOWER_LIMITS, Soak, SOAK_DISK_SIZE, SOAK_OPERATIONS } from './soak/index.ts'
import { WEB, World } from './world.ts'

const { values: options } = parseArgs({
  options: {
    minutes: { type: 'string', default: '10' },
    seed: { type: 'string', default: '1' },
    managers: { type: 'string', default: '5' },
    workers: { type: 'string', default: '10' },
    'recovery-seconds': { type: 'string', default: '240' },
    faults: { type: 'string', default: '' },
    operations: { type: 'string', default: '' },
    plant: { type: 'string', default: '' },
    driver: { type: 'string', default: 'local' },
    soak: { type: 'boolean', default: false },
  },
})

function listOf(flag: 'faults' | 'operations' | 'plant' | 'driver', allowed: readonly string[]): readonly string[] {
  const names = options[flag].split(',').filter(Boolean)
  for (const name of names) assert(allowed.includes(name), `--${flag}: "${name}" is none of ${allowed.join(', ')}`)
  return names
}

function numberOf(flag: keyof typeof options, least: number): number {
  assert(Number(options[flag]) >= least, `--${flag} must be a number of at least ${least}`)
  return Number(options[flag])
}

function chooseFaults(): readonly string[] {
  if (options.faults !== '') return listOf('faults', FAULT_NAMES)
  const possible = FAULT_NAMES.filter((name) => options.driver === 'replicated' || !(name in OWNER_FAULTS))
  // The loss of the quorum restarts every manager, and the soak test needs one that grows old.
  return options.soak ? possible.filter((name) => name !== LOST_QUORUM) : possible
}

function chooseOperations(): readonly Operation[] {
  const possible = { ...OPERATIONS, ...(options.soak ? SOAK_OPERATIONS : {}) }
  if (options.operations === '') return Object.values(possible)
  return listOf('operations', Object.keys(possible)).flatMap((name) => possible[name] ?? [])
}

const plan = {
  seed: numberOf('seed', 0),
  minutes: numberOf('minutes', 0.1),
  faults: chooseFaults(),
  operations: chooseOperations(),
}

/**
 * With cgroup version 1, the containers of all machines are in one CPU group, which weighs as much as one thread of one
 * daemon. On a busy CPU they would hardly run. This gives them the weight that they have on separate machines.
 */
function weighContainers(cgroup: string, machineCount: number): void {
  const root = '/sys/fs/cgroup/cpu'
  if (!existsSync(join(root, 'cpu.shares'))) return
  mkdirSync(join(root, cgroup), { recursive: true })
  writeFileSync(join(root, cgroup, 'cpu.shares'), String(1_024 * machineCount))
}

async function startMachines(stack: AsyncDisposableStack): Promise<World> {
  const managerCount = numberOf('managers', 3)
  const workerCount = numberOf('workers', 1)
  const bugs = listOf('plant', Object.keys(OLD_BUGS)).flatMap((name) => OLD_BUGS[name] ?? [])
  const [driver = 'local'] = listOf('driver', Object.keys(DRIVERS)) as readonly DriverName[]
  const { network } = stack.use(await TestCluster.start({ name: 'chaos', prefix: '198.18.90', hosts: [] }))
  const image = stack.adopt(await writeDemoRootfs(), ({ directory }) => rmSync(directory, { recursive: true }))
  // A build of its own, so that work in the checkout can go on during a long run.
  const product = join(network.options.stateDir, 'product')
  buildEdited(product, options.soak ? [...bugs, ...LOWER_LIMITS] : bugs)
  const diskSize = options.soak ? SOAK_DISK_SIZE : DRIVERS[driver].diskSize
  const install = async (name: string, number: number): Promise<Machine> => {
    const machine = new Machine(network, await network.addHost(name, 10 + number), product, diskSize)
    await machine.install()
    stack.defer(() => machine.disk.resume())
    await machine.installClock()
    return machine
  }
  const spare = await install('copy', 0)
  await spare.powerOff()
  const machines: Machine[] = []
  for (let number = 1; number <= managerCount + workerCount; number += 1)
    machines.push(await install(`node${number}`, number))
  weighContainers(network.options.name, machines.length)
  await Promise.all(machines.map((machine) => machine.startDaemon()))
  const recoveryMs = numberOf('recovery-seconds', 1) * 1000
  return new World({ network, machines, spare, managerCount, driver, imageArchive: image.archive, recoveryMs })
}

/** Calls the service on one machine after another, until the signal aborts. Calls may fail during faults. */
async function keepCalling(world: World, signal: AbortSignal): Promise<void> {
  const count = { calls: 0, responses: 0 }
  while (!signal.aborted) {
    const urls = [1, 2, 3].flatMap(() => world.machines.map(({ address }) => `http://${address}:${WEB.port}/`))
    const [file, ...args] = world.setting.network.enterOutside(['curl', '--rate', '10/s', '--max-time', '1', ...urls])
    count.responses += (await runCommand(file, args)).stdout.match(/^task /gm)?.length ?? 0
    count.calls += urls.length
  }
  world.say(`clients: ${count.responses} of ${count.calls} calls got a response`)
}

/** Rejects on SIGINT or SIGTERM, so that the machines and their disks are removed. */
async function interrupted(): Promise<never> {
  // eslint-disable-next-line @typescript-eslint/no-unsafe-class-instance-assignment -- `process` is an EventEmitter
  await Promise.race([once(process, 'SIGINT'), once(process, 'SIGTERM')])
  throw new Error('the run was interrupted')
}

async function main(): Promise<number> {
  await using stack = new AsyncDisposableStack()
  const world = await startMachines(stack)
  const over = new AbortController()
  try {
    await formCluster(world)
    if (options.soak) world.soak = new Soak(world, world.machine('node1'))
    await world.soak?.begin()
    const course = Promise.race([runRounds(world, plan), interrupted()]).finally(() => over.abort())
    const uploads = world.soak?.gallery.keepUploading(over.signal)
    const [rounds] = await Promise.all([course, watch(world, over.signal), keepCalling(world, over.signal), uploads])
    assertNoFaults(readFaultLines(world.machines.flatMap(({ logFiles }) => logFiles)))
    world.soak?.assertMature()
    world.say(`passed: ${rounds} rounds, seed ${plan.seed}`)
    return 0
  } catch (error) {
    const logs = process.env['ESSAIM_TEST_LOGS'] ?? join(tmpdir(), `chaos-logs-${Date.now()}`)
    for (const machine of [...world.machines, world.setting.spare]) machine.copyLogs(logs)
    world.say(`FAILED with seed ${plan.seed} (logs in ${logs}): ${messageOf(error)}`)
    return 1
  }
}

// After a finding, faults and checks may still be waiting.
process.exit(await main())
