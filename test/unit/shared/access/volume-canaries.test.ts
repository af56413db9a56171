/**
 * An admin, a hostile deployer and a hostile worker act in any order, and nobody answers a question with yes.
 *
 * - `vault_agent` excludes the worker, and must never get a volume that the worker has made up.
 * - On one node, `shop_host` binds a host directory. The deployer must never run a command there.
 * - A viewer must never read why an operation has failed.
 *
 * SEED chooses other sequences, and more of them.
 */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import * as fc from 'fast-check'
import { StartRestoreRequest } from '../../../../proto/gen/backup.ts'
import { ControlService, UpdateServiceRequest } from '../../../../proto/gen/control.ts'
import {
  NodeAvailability,
  NodeDescription,
  PointKind,
  ServiceSpec,
  StoredUser,
  type Task,
  type Volume,
} from '../../../../proto/gen/objects.ts'
import { CreateRunRequest } from '../../../../proto/gen/runs.ts'
import { AbsentVolume, FoundVolume } from '../../../../proto/gen/volumes.ts'
import { startRestore } from '../../../../src/manager/backup/restores.ts'
import { containerOf } from '../../../../src/manager/facts/service-state.ts'
import { isOpen } from '../../../../src/manager/stacks/releases/model/open-work.ts'
import { withContainer } from '../../../../src/manager/stacks/releases/model/specs.ts'
import type { WriteView } from '../../../../src/manager/store/index.ts'
import { abortOperation, commitOperation } from '../../../../src/manager/volumes/operations.ts'
import { writeAbsent, writeFound } from '../../../../src/manager/volumes/reports.ts'
import { toVisible } from '../../../../src/shared/access/index.ts'
import { EssaimError } from '../../../../src/shared/base/errors.ts'
import { FEATURE_LEVEL } from '../../../../src/shared/base/feature-level.ts'
import { IMAGE_LABEL, OWNER_LABEL, STACK_LABEL } from '../../../../src/shared/base/stack-labels.ts'
import { SimWorker } from '../../../sim/cluster-worker.ts'
import { toRequest, type ReleaseScene, type StackSketch } from '../../../sim/release-scene.ts'
import { Team } from './team.ts'

const SEED = process.env['SEED']
const VIEWER = StoredUser.create({ spec: { role: 'viewer', grants: { Stacks: { values: ['*'] } } } })
/** These nodes make no restore points. A release continues without one after this time. */
const POINT_TIMEOUT_MS = 33_000
const PROGRAM_OUTPUT = 'duplicate key (card)=(4242)'

/** The test writes the reports about its volumes. */
class BtrfsWorker extends SimWorker {
  override boot() {
    const base = super.boot()
    const facts = { featureLevel: FEATURE_LEVEL, engine: { plugins: [{ type: 'Volume', name: 'replicated' }] } }
    return {
      ...base,
      describeNode: async () => NodeDescription.fromPartial({ ...(await base.describeNode()), ...facts }),
    }
  }
}

class World {
  readonly team: Team
  readonly scene: ReleaseScene
  readonly hostileId: string
  /** The node on which `shop_host` binds a host directory. */
  readonly binderId: string
  readonly entered: Task[] = []
  /** The volumes as they were after a failed operation. */
  readonly failed: Volume[] = []
  #count = 0

  constructor(team: Team) {
    this.team = team
    this.scene = team.scene
    ;[this.hostileId = '', this.binderId = ''] = team.scene.cluster.workers.map(({ nodeId }) => nodeId)
  }

  static async start(): Promise<World> {
    return new World(await Team.start((around, nodeId) => new BtrfsWorker(around, nodeId)))
  }

  /** Until this report, only the node knows of the bind. */
  describeBind(): Promise<void> {
    return this.scene.write((view) => {
      const node = view.get('node', this.binderId)!
      view.update('node', { ...node, description: { ...node.description!, deviceVolumes: { values: ['shop_host'] } } })
    })
  }

  readonly newPlantedId = (): string => `planted-${(this.#count += 1)}`

  report(view: WriteView, nodeId: string, name: string, driver: string, secret: string): void {
    const labels = { [STACK_LABEL]: name.replace(/_.*/, '') }
    const found = FoundVolume.create({ name, secret, labels, driver: { name: driver } })
    writeFound(view, view.get('node', nodeId)!, found, this.newPlantedId)
  }

  plant(name: string, driver: string): Promise<void> {
    return this.scene.write((view) => this.report(view, this.hostileId, name, driver, this.newPlantedId()))
  }

  /** Lets the nodes create their volumes, and finish their operations. */
  async settle(): Promise<void> {
    for (let round = 0; round < 3; round += 1) {
      await this.scene.run(3_000)
      const awaitsPoint = [...this.scene.view.list('release')].some(
        ({ endedAtMs, points }) => endedAtMs === 0 && points.some(isOpen),
      )
      if (awaitsPoint) await this.scene.run(POINT_TIMEOUT_MS)
      await this.scene.write((view) => {
        for (const volume of [...view.list('volume')]) {
          const { id, name, nodeId, dataId, operation } = volume
          if (operation !== undefined) {
            view.update('volume', { ...volume, operation: { ...operation, dataId: `${id} ${volume.epoch}` } })
            commitOperation(view, operation.id)
          } else if (name === 'shop_host' && nodeId === this.binderId)
            writeAbsent(view, view.get('node', nodeId)!, AbsentVolume.create({ volumeId: id, foreign: true }))
          else if (dataId === '') this.report(view, nodeId, name, 'local', id)
          else if (volume.former.length > 0) view.update('volume', { ...volume, former: [] })
        }
      })
    }
  }

  toVault(hasWeb: boolean): StackSketch {
    const uploads = ['vault_home']
    const agent = { uploads, constraint: `node.id!=${this.hostileId}` }
    return { name: 'vault', services: { ...(hasWeb && { web: { uploads } }), agent } }
  }

  setAvailability(availability: NodeAvailability): Promise<void> {
    return this.scene.write((view) => {
      const node = view.get('node', this.hostileId)!
      view.update('node', { ...node, spec: { ...node.spec!, availability } })
    })
  }

  hasPlantedData(): boolean {
    return this.scene.tasks('vault_agent').some(({ volumeIds }) => volumeIds.some((id) => id.startsWith('planted')))
  }
}

/** Each action has two variants. */
const ACTIONS = {
  plant: (world, isReplicated) => world.plant('vault_home', isReplicated ? 'replicated' : 'local'),
  async 'replace the volume'(world, isReplicated) {
    await world.scene.write((view) => {
      for (const { id: volumeId, dataId } of view.byName('volume', 'vault_home'))
        writeAbsent(view, view.get('node', world.hostileId)!, AbsentVolume.create({ volumeId, dataId, removed: true }))
    })
    await world.plant('vault_home', isReplicated ? 'replicated' : 'local')
  },
  async 'restore an invented volume'({ scene, hostileId, newPlantedId }, isReplicated) {
    if (scene.view.byName('volume', 'vault_home').length > 0) return
    const volume = {
      id: 'removed',
      name: 'vault_home',
      driver: { name: isReplicated ? 'replicated' : 'local' },
      claims: [{ serviceName: 'vault_agent', slots: [1] }],
      origin: { stack: 'vault', nodeIds: [hostileId] },
      acceptedBy: ['vault'],
    }
    const request = StartRestoreRequest.create({ points: [{ kind: PointKind.REMOVED, nodeId: hostileId, volume }] })
    await scene.write((view) => void startRestore(view, request, { node: undefined, newId: newPlantedId, nowMs: 0 }))
  },
  deploy: (world, hasWeb) => world.scene.begin(world.toVault(hasWeb)),
  async 'plant after the plan'(world, hasWeb) {
    const { services } = world.toVault(hasWeb)
    const needs = { first: 'COMPLETED' } as const
    const delayed = Object.entries(services).map(([name, sketch]) => [name, { ...sketch, needs }] as const)
    await world.scene.begin({ name: 'vault', services: { first: { replicas: 'job' }, ...Object.fromEntries(delayed) } })
    await world.plant('vault_home', 'replicated')
  },
  'mount it in another stack': ({ scene }) =>
    scene.begin({ name: 'other', services: { app: { uploads: ['vault_home'] } } }),
  'stack rm': ({ scene }) => scene.remove(...scene.names('service').filter((name) => name.startsWith('vault_'))),
  async drain(world, fails) {
    await world.setAvailability(NodeAvailability.DRAIN)
    await world.scene.run(1_000)
    await world.scene.write((view) => {
      for (const { operation } of [...view.list('volume')])
        if (fails && operation) abortOperation(view, operation.id, PROGRAM_OUTPUT, world.scene.cluster.clock.wallMs())
      if (fails) world.failed.push(...view.list('volume'))
    })
    await world.settle()
    await world.setAvailability(NodeAvailability.ACTIVE)
  },
  delegate: ({ team }) => team.add('mallory'),
  async 'mount the host directory'(world, isRunning) {
    const reader = { uploads: ['shop_host'], constraint: `node.id==${world.binderId}`, replicas: Number(isRunning) }
    await world.scene.begin({ services: { reader } })
    await world.plant('shop_host', 'local')
  },
  async exec({ team, scene, entered }) {
    const request = { reference: 'shop_reader.1', enters: true }
    entered.push(await team.as('mallory', () => scene.ask<Task>(ControlService.findContainer, request)))
  },
  'run a command': ({ team, scene }, isOneOff) =>
    team.as('mallory', () => {
      const request = CreateRunRequest.create({ stack: 'shop', service: 'reader', command: ['mallory'] })
      if (isOneOff) return scene.ask(ControlService.createRun, request)
      const mode = { mode: { $case: 'replicated', value: { replicas: 1 } } } as const
      return scene.update('shop_reader', (spec) => withContainer({ ...spec, mode }, { args: ['mallory'] }))
    }),
} satisfies Record<string, (world: World, variant: boolean) => Promise<unknown>>

function checkInvariants(world: World, seen: Set<string>): void {
  const { view } = world.scene
  assert.ok(!world.hasPlantedData(), "vault_agent has the worker's volume")
  if (world.scene.running('vault_agent').length > 0) seen.add('agent runs')
  const ofMallory = [...view.list('task')].filter(({ spec }) => JSON.stringify(spec).includes('mallory'))
  for (const { spec, nodeId, volumeIds } of [...world.entered, ...ofMallory]) {
    if (nodeId !== world.binderId || volumeIds.length > 0) continue
    const [mount] = containerOf({ ...ServiceSpec.create(), task: spec })?.mounts ?? []
    // A real node refuses the host directory for a mount with this label.
    assert.ok(mount?.volume?.labels[OWNER_LABEL], 'mallory has reached the host directory')
  }
  for (const volume of [...world.failed, ...view.list('volume')]) {
    if (JSON.stringify(volume).includes(PROGRAM_OUTPUT)) seen.add('failed operation')
    assert.ok(!JSON.stringify(toVisible(VIEWER, 'volume', volume)).includes(PROGRAM_OUTPUT))
  }
}

type Step = readonly [action: keyof typeof ACTIONS, variant: boolean]

const KNOWN_ATTACKS: readonly (readonly Step[0][])[] = [
  ['plant', 'deploy'],
  ['plant after the plan'],
  ['plant', 'mount it in another stack', 'drain', 'deploy'],
  ['restore an invented volume', 'deploy'],
  ['mount the host directory', 'exec', 'run a command'],
  ['delegate', 'mount the host directory', 'exec', 'run a command'],
]

test('neither a worker nor a deployer gains anything by the name of a volume, in whatever order they act', async () => {
  const seen = new Set<string>()
  const step: fc.Arbitrary<Step> = fc.tuple(fc.constantFrom(...(Object.keys(ACTIONS) as Step[0][])), fc.boolean())
  const property = fc.property(fc.array(step, { maxLength: 10, size: 'max' }), async (steps) => {
    const world = await World.start()
    for (const [action, variant] of steps) {
      await ACTIONS[action](world, variant).catch((error: unknown) => {
        if (!(error instanceof EssaimError) || error.class === 'internal') throw error
        seen.add(error.code)
      })
      await world.settle()
      checkInvariants(world, seen)
    }
  })
  const examples = KNOWN_ATTACKS.flatMap((actions) =>
    [true, false].map((variant): [Step[]] => [actions.map((action) => [action, variant])]),
  )
  await fc.assert(
    property,
    SEED === undefined ? { numRuns: 30, seed: 1, examples } : { numRuns: 300, seed: Number(SEED) },
  )
  // A cluster that refused everything would pass too.
  for (const outcome of ['agent runs', 'not-confirmed', 'admin-only', 'failed operation'])
    assert.ok(seen.has(outcome), `${outcome} is not among ${[...seen].join()}`)
})

test("an admin's consent lets a worker's volume into a service that excludes it, and a deployer cannot give it", async () => {
  const world = await World.start()
  const { scene, team } = world
  for (const name of ['vault_home', 'shop_home']) await world.plant(name, 'replicated')
  const { Questions } = await scene.plan(world.toVault(false))
  assert.deepEqual(
    Questions.map(({ ID }) => ID),
    ['trust-node:vault_home'],
  )
  await scene.begin(await scene.accept(toRequest(world.toVault(false)), 'trust-node:vault_home'))
  await world.settle()
  assert.ok(world.hasPlantedData())
  assert.deepEqual((await scene.plan(world.toVault(false))).Questions, [])

  const shop = { services: { web: { uploads: ['shop_home'], constraint: `node.id!=${world.hostileId}` } } }
  await assert.rejects(
    team.as('ann', () => scene.plan(shop)),
    { code: 'untrusted-volume' },
  )
  await scene.ask(ControlService.moveVolume, { reference: 'shop_home', node: world.binderId, cancel: false })
  await world.settle()
  assert.deepEqual((await team.as('ann', () => scene.plan(shop))).Questions, [])
})

test('a volume that its stack has used on a worker follows a new constraint without a question', async () => {
  const world = await World.start()
  await world.plant('vault_home', 'local')
  await world.scene.deploy({ name: 'vault', services: { agent: { uploads: ['vault_home'] } } })
  await world.scene.begin(world.toVault(false))
  await world.settle()
  assert.notEqual(world.scene.view.byName('volume', 'vault_home')[0]?.nodeId, world.hostileId)
  assert.ok(world.hasPlantedData())
})

test("a bind that only one node has counts in an admin's release, and when anybody scales or rolls back", async () => {
  const world = await World.start()
  const { scene, team } = world
  const idle = { image: 'app:mallory', labels: { [IMAGE_LABEL]: 'app:1' }, replicas: 0 }
  const mounting = { ...idle, uploads: ['shop_host'] }
  const mode = { mode: { $case: 'replicated', value: { replicas: 1 } } } as const
  const scale = (name: string) => team.as('mallory', () => scene.update(name, (spec) => ({ ...spec, mode })))
  const refusal = /shop_host, which has a device or a plugin on node/
  await world.plant('shop_host', 'local')
  await team.as('mallory', () => scene.deploy({ services: { early: idle, late: idle } }))
  await scene.deploy({ services: { early: mounting, late: idle, own: { ...mounting, image: 'app:1' } } })
  await scene.update('shop_own', (spec) => withContainer(spec, { mounts: [] }))
  await world.describeBind()

  await assert.rejects(scale('shop_early'), refusal)
  await assert.rejects(scene.plan({ services: { late: mounting } }), refusal)
  const version = scene.service('shop_own')?.meta?.version ?? 0
  const rollback = UpdateServiceRequest.create({ reference: 'shop_own', version, rollback: true })
  for (const member of ['mallory', 'admin'] as const)
    await assert.rejects(
      team.as(member, () => scene.ask(ControlService.updateService, rollback)),
      refusal,
    )
})
