/** What can happen to a machine. Each fault resolves when it has ended. */
import assert from 'node:assert/strict'
import { globSync, lstatSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import type { Random } from '../../src/shared/base/random.ts'
import { flipBit } from '../kit/bit-rot.ts'
import { eventually } from '../kit/cluster.ts'
import { addDelay, limitMtu, putBehindNat, type Undo } from '../kit/internet.ts'
import { ABSENT } from './ledger.ts'
import { CONMON, DAEMON, MANAGER, readProc, signal, type Machine } from './machine.ts'
import { swarmInfo } from './view.ts'
import { pick, type World } from './world.ts'
import { GREEDY_COMMAND } from '../kit/greedy.ts'

export interface Strike {
  readonly world: World
  readonly machine: Machine
  readonly random: Random
  readonly lastsMs: number
}

export type Fault = (strike: Strike) => Promise<void> | void

const restart =
  (name: NodeJS.Signals, meanwhile?: Fault): Fault =>
  async (strike) => {
    await strike.machine.killDaemon(name)
    await meanwhile?.(strike)
    await delay(strike.lastsMs)
    await strike.machine.startDaemon()
  }

const powerCut =
  (beforeStart?: Fault): Fault =>
  async (strike) => {
    await strike.machine.powerOff()
    await delay(strike.lastsMs)
    await strike.machine.powerOn()
    await beforeStart?.(strike)
    await strike.machine.startDaemon()
  }

const pause =
  (pattern: RegExp): Fault =>
  async ({ machine, lastsMs }) => {
    const pids = machine.processes(pattern)
    signal(pids, 'SIGSTOP')
    await delay(lastsMs)
    signal(pids, 'SIGCONT')
  }

/** Drops the packets that match an expression of nftables. */
const drop =
  (hook: 'prerouting' | 'postrouting', match: string): Fault =>
  async ({ machine: { host }, lastsMs }) => {
    const chain = `add table ip chaos; add chain ip chaos drops { type filter hook ${hook} priority -400; }`
    await host.run(['nft', `${chain}; add rule ip chaos drops ${match} drop`])
    await delay(lastsMs)
    await host.run(['nft', 'delete table ip chaos'])
  }

/** Changes the path between the machine and the others for a while. */
const changePath =
  (begin: (network: World['setting']['network'], strike: Strike) => Promise<Undo>): Fault =>
  async (strike) => {
    const undo = await begin(strike.world.setting.network, strike)
    await delay(strike.lastsMs)
    await undo()
  }

/** Kills each conmon and then its container, as the OOM killer may. */
const killContainers: Fault = ({ machine }) => {
  for (const pid of machine.processes(CONMON)) {
    const children = readProc(pid, `task/${pid}/children`).split(' ').filter(Boolean)
    signal([pid, ...children.map(Number)], 'SIGKILL')
  }
}

/** Time in which the greedy container takes the 512 MiB of a machine. */
const GREEDY_FILL_MS = 3_000

/** A container takes all memory that containers may have. The kernel may also kill those of tasks. */
const memoryPressure: Fault = async ({ world, machine, lastsMs }) => {
  const create = [
    'create',
    '--pull',
    'never',
    '--network',
    'none',
    '--name',
    'greedy',
    world.pinnedImage,
    ...GREEDY_COMMAND,
  ]
  // A machine has no image until it has run a task.
  if ((await machine.tryDocker(...create)).status !== 0) return
  await machine.docker('start', 'greedy')
  await delay(GREEDY_FILL_MS + lastsMs)
  await machine.docker('rm', '--force', 'greedy')
}

const HOUR_MS = 3_600_000
const CLOCK_SHIFTS_MS = [10_000, HOUR_MS / 2, 48 * HOUR_MS, 400 * 24 * HOUR_MS]

const changeClock =
  (meanwhile?: Fault): Fault =>
  async (strike) => {
    const { world, machine, random, lastsMs } = strike
    const to1970Ms = 24 * HOUR_MS - Date.now()
    const shiftMs = pick(random, [to1970Ms, ...CLOCK_SHIFTS_MS.flatMap((ms) => [ms, -ms])])
    world.say(`${machine.name}: the clock says ${new Date(Date.now() + shiftMs).toISOString()}`)
    machine.shiftClock(shiftMs)
    await meanwhile?.({ ...strike, lastsMs: 0 })
    await delay(lastsMs)
    machine.shiftClock(0)
  }

const fullDisk =
  (meanwhile?: Fault): Fault =>
  async (strike) => {
    const { disk } = strike.machine
    await disk.fill()
    await meanwhile?.({ ...strike, lastsMs: 0 })
    for (let leftMs = strike.lastsMs; leftMs > 0; leftMs -= 1_000) await Promise.all([disk.fill(), delay(1_000)])
    await disk.makeRoom()
  }

/** Faults of disks last longer than others, so that many outlast the time in which a node reports its condition. */
const DISK_FAULT_FACTOR = 5

/** Only this makes a failed disk writable again. */
async function reboot(machine: Machine): Promise<void> {
  await machine.powerOff()
  await machine.powerOn()
  await machine.startDaemon()
}

const readOnlyDisk: Fault = async ({ machine, lastsMs }) => {
  await machine.disk.fail()
  await delay(DISK_FAULT_FACTOR * lastsMs)
  await reboot(machine)
}

const hungDisk: Fault = async ({ machine, lastsMs }) => {
  await machine.disk.hang()
  await delay(DISK_FAULT_FACTOR * lastsMs)
  await machine.disk.resume()
}

/** What Essaim stores, by kind. The files inside containers, volumes and unpacked layers belong to their programs. */
const STORED_FILES = [
  'swarm/*',
  'swarm/certificates/*',
  'swarm/raft/*',
  'worker/*',
  '{engine-id,network/*}',
  'containers/*/*.json*',
]
const IMAGE_FILES = ['image/{records,references}/*', 'content/sha256/*', 'overlay2/layers/*/*']

/** Flips one bit in a file of about every second kind. */
const flipBits: Fault = ({ world, machine, random }) => {
  // There is no registry, so the first machine keeps a good copy of the image.
  const patterns = machine === world.machines[0] ? STORED_FILES : [...STORED_FILES, ...IMAGE_FILES]
  for (const pattern of patterns.filter(() => random.below(2) === 0)) {
    const files = globSync(pattern, { cwd: machine.files }).filter((name) => {
      const stat = lstatSync(join(machine.files, name), { throwIfNoEntry: false })
      return stat?.isFile() === true && stat.size > 0
    })
    if (files.length === 0) continue
    const name = pick(random, files.sort())
    // The log's files end with unused space.
    const used = readFileSync(join(machine.files, name)).findLastIndex((byte) => byte !== 0) + 1
    const bit = random.below(used * 8)
    world.say(`${machine.name}: bit ${bit % 8} of byte ${bit >> 3} flips in ${name}`)
    flipBit(join(machine.files, name), bit)
    if (name.startsWith('swarm/raft/')) world.needRepair.add(machine)
    if (IMAGE_FILES.includes(pattern)) world.inventory.allow(`image ${machine.name}:`, ABSENT)
  }
}

const emptyFiles =
  (pattern: string): Fault =>
  ({ machine }) => {
    for (const name of globSync(pattern, { cwd: machine.files })) writeFileSync(join(machine.files, name), '')
  }

/** Boots a copy of the disk. The copy must give up the node's identity and say why. It then leaves the swarm. */
const clone: Fault = async ({ world, machine, lastsMs }) => {
  const { spare, recoveryMs } = world.setting
  await machine.disk.copyTo(spare.disk)
  await spare.powerOn()
  await spare.startDaemon()
  const stepsBack = async (): Promise<true> => {
    assert.match((await swarmInfo(spare)).Error, /^another machine has the identity of this node/)
    return true
  }
  await eventually(`the copy of ${machine.name} to step back`, stepsBack, recoveryMs)
  await delay(lastsMs)
  await spare.docker('swarm', 'leave', '--force')
  await spare.powerOff()
}

/** Faults that can strike several machines at the same time. */
export const PASSING_FAULTS: Readonly<Record<string, Fault>> = {
  'kill-daemon': restart('SIGKILL'),
  'restart-daemon': restart('SIGTERM'),
  'kill-manager': ({ machine }) => signal(machine.processes(MANAGER), 'SIGKILL'),
  'kill-conmon': ({ machine }) => signal(machine.processes(CONMON), 'SIGKILL'),
  'kill-containers': killContainers,
  'kill-dns-holder': ({ machine }) => {
    const holders = machine.host.pids().filter((pid) => readProc(pid, 'environ').includes('ESSAIM_HOLDER='))
    signal(holders, 'SIGKILL')
  },
  'pause-daemon': pause(DAEMON),
  'pause-manager': pause(MANAGER),
  'pause-conmon': pause(CONMON),
  'pause-machine': pause(/./),
  unplug: async ({ machine, lastsMs }) => {
    await machine.host.setLink(false)
    await delay(lastsMs)
    await machine.host.setLink(true)
  },
  'drop-outgoing': drop('postrouting', 'oifname eth0'),
  'drop-incoming': drop('prerouting', 'iifname eth0'),
  'drop-from-leader': (strike) =>
    drop('prerouting', `iifname eth0 ip saddr ${strike.world.machine(strike.world.settled.leader).address}`)(strike),
  'packet-loss': drop('prerouting', 'iifname eth0 numgen random mod 5 == 0'),
  'long-round-trip': changePath((network, { machine, random }) =>
    addDelay(network, machine, pick(random, [40, 110, 300])),
  ),
  'small-mtu': changePath((network, { machine, random }) =>
    limitMtu(network, machine, pick(random, [1280, 1360, 1460])),
  ),
  'power-cut': powerCut(),
  'empty-agent-database': powerCut(emptyFiles('worker/CURRENT')),
  'empty-container-records': restart('SIGKILL', emptyFiles('containers/*/*.json*')),
  'change-clock': changeClock(),
  'boot-with-wrong-clock': changeClock(powerCut()),
  'memory-pressure': memoryPressure,
  'full-disk': fullDisk(),
  'restart-on-full-disk': fullDisk(restart('SIGTERM')),
  'read-only-disk': readOnlyDisk,
  'hung-disk': hungDisk,
}

/** Faults that strike only one machine per round. No cluster survives if most of its managers lose their logs. */
export const SINGLE_FAULTS: Readonly<Record<string, Fault>> = {
  'flip-bits': restart('SIGTERM', flipBits),
  'flip-bits-while-off': powerCut(flipBits),
  'behind-nat': changePath((network, { machine }) => putBehindNat(network, machine, 'one-to-one')),
  'behind-masquerade': changePath((network, { machine }) => putBehindNat(network, machine, 'masquerade')),
  'change-address': ({ machine }) => machine.changeAddress(),
  clone,
}

/**
 * A failover needs a majority and a ready copy, which another fault may take away. So the outage ends after this time.
 */
const LONGEST_OUTAGE_MS = 120_000

/** Makes a fault last until the volume has left the machine. */
const untilFailover =
  (begin: (machine: Machine) => Promise<void>, end: (machine: Machine) => Promise<void>): Fault =>
  async ({ world, machine }) => {
    await begin(machine)
    const endMs = performance.now() + LONGEST_OUTAGE_MS
    while (world.data.owner === machine.name && performance.now() < endMs) await delay(500)
    world.say(`the volume is on ${world.data.owner}`)
    await end(machine)
  }

/** Faults that strike the node of a replicated volume. */
export const OWNER_FAULTS: Readonly<Record<string, Fault>> = {
  'owner-without-power': untilFailover(
    (machine) => machine.powerOff(),
    (machine) => machine.powerOn().then(() => machine.startDaemon()),
  ),
  'owner-unplugged': untilFailover(
    (machine) => machine.host.setLink(false),
    (machine) => machine.host.setLink(true),
  ),
  'owner-read-only': untilFailover(({ disk }) => disk.fail(), reboot),
  'owner-hung': untilFailover(
    ({ disk }) => disk.hang(),
    ({ disk }) => disk.resume(),
  ),
  'owner-without-daemon': untilFailover(
    (machine) => machine.killDaemon('SIGKILL'),
    (machine) => machine.startDaemon(),
  ),
}
