/** Faults in the middle of a move, on machines whose disks lose unsynced data in a power cut. */
import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import { existsSync, readdirSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import type { SwarmVolume } from '../../src/shared/api-types/volumes.ts'
import { eventually, PRODUCT, TestCluster, type TestHost } from '../kit/cluster.ts'
import { runningTask, tryEssaim, volumesNamed } from '../kit/volumes.ts'
import { Machine, MANAGER, signal } from './machine.ts'

export const FAULTS = ['kill -9', 'a power cut'] as const
export const VICTIMS = ['owner', 'target', 'leader'] as const
/** The moment of the fault, with the status that shows it. */
export const MOMENTS = { 'the first copy': /copied [1-9]/, 'the last copy': /copying the last changes/ } as const

export type MoveFault = readonly [
  (typeof FAULTS)[number] | 'a cancellation',
  (typeof VICTIMS)[number],
  keyof typeof MOMENTS,
]

/** Replaces a random file and its checksum durably. */
const write = (name: string): string =>
  [`head -c 4000000 /dev/urandom > ${name}`, `md5sum ${name} > ${name}.sum`, `sync ${name} ${name}.sum .`]
    .map((command) => `busybox ${command}`)
    .join(' && ')
/** The container writes when it is stopped. The link is slow, so that both copies take seconds. */
const SCRIPT = `cd /data; trap "${write('last')}; exit" TERM; sleep 9999 & wait`
const LINK_RATE = '16mbit'
/** On a busy machine, one look at the status can take longer than a copy at the usual rate. */
const CRAWLING_RATE = '2mbit'

const skip = spawnSync('losetup', ['--find']).status !== 0 && 'there are no loop devices'

async function limitLink({ host }: Machine, rate: string): Promise<void> {
  await host.run(`tc qdisc replace dev eth0 root tbf rate ${rate} burst 64k latency 50ms`.split(' '))
}

class Scene {
  readonly cluster: TestCluster
  readonly machines: readonly Machine[]
  readonly leader: Machine

  constructor(cluster: TestCluster, machines: readonly Machine[]) {
    this.cluster = cluster
    this.machines = machines
    this.leader = machines[0] as Machine
  }

  static async start(name: string): Promise<Scene> {
    const cluster = await TestCluster.start({ name, hosts: [] })
    const machines: Machine[] = []
    for (const [at, hostname] of ['m1', 'w1', 'w2'].entries()) {
      const machine = new Machine(cluster.network, await cluster.network.addHost(hostname, 11 + at), PRODUCT)
      await machine.install()
      machines.push(machine)
    }
    ;(cluster.hosts as TestHost[]).push(...machines)
    await Promise.all(machines.map((machine) => machine.startDaemon()))
    await Promise.all([cluster.formSwarm(['m1']), cluster.importDemoImage('essaim/demo:1')])
    const scene = new Scene(cluster, machines)
    await scene.leader.docker(
      ...['service', 'create', '--detach', '--no-resolve-image', '--name=db', '--constraint=node.role==worker'],
      ...['--mount=source=db,target=/data', '--restart-delay=1s', '--stop-grace-period=60s', '--no-healthcheck'],
      ...[`--entrypoint=sh -c '${SCRIPT}'`, 'essaim/demo:1'],
    )
    return scene
  }

  async shell(script: string): Promise<string> {
    const { host, container } = await runningTask(this.cluster, this.leader, 'db')
    return await host.docker('exec', container, 'sh', '-ec', `cd /data; ${script}`)
  }

  async volume(): Promise<SwarmVolume> {
    const [volume, ...others] = await volumesNamed(this.leader, 'db')
    assert.ok(volume !== undefined && others.length === 0, 'there must be exactly one volume')
    return volume
  }

  /** Starts a move to the other worker. */
  async startMove(rate: string): Promise<{ readonly owner: Machine; readonly target: Machine }> {
    const { Node } = await this.volume()
    const [owner, target] = this.machines.slice(1).toSorted((a) => (a.name === Node ? -1 : 1)) as [Machine, Machine]
    await limitLink(owner, rate)
    await eventually(
      'the move to start',
      async () => (await this.leader.api('POST', `/swarm/volumes/db/move?node=${target.name}`)).status === 200,
    )
    return { owner, target }
  }

  /** Waits until the volume is at rest: one node has it, and no node has a staged copy. */
  async rested(): Promise<SwarmVolume> {
    return await eventually(
      'the move to end',
      async () => {
        const volume = await this.volume()
        const has = ({ files }: Machine, path: string): boolean => existsSync(join(files, 'volumes', path))
        const isStaging = (machine: Machine): boolean =>
          has(machine, '@staged') && readdirSync(join(machine.files, 'volumes/@staged')).length > 0
        const isTidy = this.machines.every(
          (machine) => has(machine, 'db') === (machine.name === volume.Node) && !isStaging(machine),
        )
        return volume.Operation === null && isTidy && volume
      },
      150_000,
    )
  }
}

async function strike(fault: MoveFault[0], machine: Machine, leader: Machine): Promise<void> {
  if (fault === 'a cancellation') {
    assert.equal((await leader.api('DELETE', '/swarm/volumes/db/move')).status, 200)
    return
  }
  if (fault === 'a power cut') {
    await machine.powerOff()
    await machine.powerOn()
  } else {
    signal(machine.processes(MANAGER), 'SIGKILL')
    await machine.killDaemon('SIGKILL')
  }
  await machine.startDaemon()
}

export function testMoveFaults(name: string, cases: readonly MoveFault[]): void {
  let scene: Scene
  before(async () => {
    if (skip === false) scene = await Scene.start(name)
  })
  after(async () => {
    if (skip === false) await scene.cluster[Symbol.asyncDispose]()
  })
  for (const [fault, victim, moment] of cases)
    test(
      `a move is completed or undone, and no data is lost, after ${fault} at the ${victim} during ${moment}`,
      { skip },
      async (context) => {
        const written = await scene.shell(`rm -f last last.sum; ${write('first')}; cat first.sum`)
        const { owner, target } = await scene.startMove(moment === 'the first copy' ? CRAWLING_RATE : LINK_RATE)
        await eventually(moment, async () => {
          assert.match((await scene.volume()).Status, MOMENTS[moment])
          return true
        })
        await limitLink(owner, LINK_RATE)
        await strike(fault, { owner, target, leader: scene.leader }[victim], scene.leader)
        const { Node } = await scene.rested()
        context.diagnostic(Node === owner.name ? 'the move was undone' : 'the move was completed')
        if (fault === 'a cancellation') assert.equal(Node, owner.name)
        const wasKilled = fault === 'a power cut' && victim === 'owner'
        const mustHaveStopped = moment === 'the last copy' || (Node === target.name && !wasKilled)
        const check = `busybox md5sum -sc first.sum ${mustHaveStopped ? '&& busybox md5sum -sc last.sum' : ''} && cat first.sum`
        // After a power cut, the store shows the old container as running for a moment.
        await eventually('the task to find its data', async () => (await scene.shell(check)) === written)
      },
    )

  test('a move fails without stopping the task if the target has too little space', { skip }, async () => {
    const before = await runningTask(scene.cluster, scene.leader, 'db')
    const target = scene.machines.find((machine) => machine !== before.host && machine !== scene.leader) as Machine
    await scene.shell('busybox dd if=/dev/zero of=large bs=1M count=150 2>/dev/null')
    await target.host.run(['fallocate', '--length', '300M', join(target.dataRoot, 'filler')])
    const { status, stderr } = await tryEssaim(scene.leader, 'volume', 'move', 'db', target.name)
    assert.equal(status, 1)
    assert.match(stderr, /volume db stays on node w.: volume db needs 1\S+MB, and the disk has room for/)
    await scene.rested()
    assert.equal((await runningTask(scene.cluster, scene.leader, 'db')).id, before.id)
  })
}
