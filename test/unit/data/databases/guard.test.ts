/** Which findings of the engine keep a database server from starting. Cluster tests run the real servers. */
import assert from 'node:assert/strict'
import { Readable } from 'node:stream'
import { test } from 'node:test'
import { DataPlace, MountType, Task, type DeepPartial } from '../../../../proto/gen/objects.ts'
import { withDataGuard } from '../../../../src/data/databases/guard.ts'
import type { ContainerData } from '../../../../src/engine/contract.ts'
import type { ContainerEngine } from '../../../../src/engine/index.ts'
import { silentLogger } from '../../../../src/shared/base/logger.ts'
import { SELF_UPGRADE_LABEL } from '../../../../src/shared/releases/database-upgrades.ts'
import type { Executor, TaskController } from '../../../../src/worker/index.ts'
import { ManualClock } from '../../../kit/manual-clock.ts'

const PATH = '/var/lib/mysql'
const FILES = { source: 'data', directory: '', path: PATH, isDeclared: true, version: '' }
const SERVER = { kind: 'mysql', paths: [PATH], isInMemory: false, databases: [FILES] }
const EMPTY = { databases: [] }
const MISSING = { code: 'database-missing' }
const { signal } = new AbortController()

interface Start {
  /** What the leader has recorded for the slot. By default, that is the database `FILES` on this node. */
  readonly earlier?: Partial<DataPlace>
  /** Null if the container runs no database. */
  readonly server?: null | Partial<NonNullable<ContainerData['server']>>
  readonly hostDirectories?: readonly string[]
  readonly driverOptions?: Record<string, string>
  readonly image?: Image
  readonly task?: DeepPartial<Task>
}

interface Image {
  /** The major versions of its PostgreSQL servers. */
  readonly versions: readonly string[]
  readonly env?: readonly string[]
}

/** Returns an engine in whose containers `postgres --version` prints the image's versions. */
function withImage({ versions, env = [] }: Image) {
  const lines = versions.map((version) => Buffer.from(`postgres (PostgreSQL) ${version}.1\n`))
  return {
    inspect: async () => ({ Image: 'image', Config: { Env: env } }),
    create: async () => ({ id: 'temporary' }),
    startContainer: async () => undefined,
    wait: async () => undefined,
    logs: async () => ({ batches: Readable.from([lines.map((line) => ({ stream: 'stdout', line }))]) }),
    remove: async () => undefined,
  }
}

/** Returns the guarded controller of a task on node a, and the findings, which a test may change. */
function guard({
  earlier,
  server,
  hostDirectories = [],
  driverOptions = {},
  image = { versions: [] },
  task: more,
}: Start) {
  const mounts = [{ type: MountType.VOLUME, source: 'data', target: PATH, volume: { driverOptions } }]
  const task = Task.create({
    id: 't',
    slot: 1,
    nodeId: 'a',
    spec: { runtime: { $case: 'container', value: { mounts } } },
    earlierDatabase: DataPlace.create({ ...FILES, kind: 'mysql', nodeId: 'a', ...earlier }),
    ...more,
  })
  const node = { starts: 0, isReadable: true, server: { ...SERVER, ...server } }
  const findData: ContainerEngine['findData'] = async () => {
    if (!node.isReadable) throw new Error('the volume is not mounted')
    return { hostDirectories, ...(server !== null && { server: node.server }) }
  }
  const container: Pick<TaskController, 'prepare' | 'start' | 'wait'> = {
    wait: () => new Promise(() => undefined),
    prepare: async () => undefined,
    start: async () => void (node.starts += 1),
  }
  const executor = { controller: (_task: () => Task) => container } as Executor
  const engine = { findData, ...withImage(image) } as unknown as ContainerEngine
  const clock = new ManualClock()
  const reports: (readonly string[])[] = []
  const report = async ({ places }: { readonly places: readonly DataPlace[] }) =>
    reports.push(places.map(({ kind, source }) => `${kind || 'directory'} in ${source}`))
  const components = { clock, logger: silentLogger, engine, report }
  return { node, clock, reports, controller: withDataGuard(executor, components).controller(() => task) }
}

const ELSEWHERE = { nodeId: 'b' }
const UNDECLARED = { ...FILES, isDeclared: false }

const STARTS: readonly (readonly [string, Start, boolean])[] = [
  ['finds its database', {}, true],
  ['finds no database', { server: EMPTY }, false],
  ['finds no database, and may start empty', { server: EMPTY, earlier: { mayLeave: true } }, true],
  ['keeps its data in memory now', { server: { ...EMPTY, isInMemory: true } }, true],
  ['is of another kind than before', { server: { ...EMPTY, kind: 'mongodb' } }, true],
  ['has its files outside the directory that it reads', { server: { databases: [UNDECLARED] } }, false],
  [
    'reads a directory that only its own configuration names',
    { earlier: UNDECLARED, server: { databases: [UNDECLARED] } },
    true,
  ],
  [
    'finds only a database at another path',
    { earlier: UNDECLARED, server: { databases: [{ ...UNDECLARED, path: '/copy' }] } },
    false,
  ],
  ['has moved with its volume', { earlier: ELSEWHERE }, true],
  ['finds its host directory on the same node', { hostDirectories: ['data'] }, true],
  ['finds a host directory of the same name on another node', { earlier: ELSEWHERE, hostDirectories: ['data'] }, false],
  [
    'finds a volume that binds such a directory',
    { earlier: ELSEWHERE, driverOptions: { o: 'bind', device: '/' } },
    false,
  ],
  [
    'may continue with such a directory',
    { earlier: { ...ELSEWHERE, mayLeave: true }, hostDirectories: ['data'] },
    true,
  ],
]

for (const [what, start, mayStart] of STARTS)
  test(`a server that ${what} is ${mayStart ? 'prepared' : 'refused before the old task stops'}`, async () => {
    const prepared = guard(start).controller.prepare(signal)
    await (mayStart ? prepared : assert.rejects(prepared, MISSING))
  })

test('a database that could not be inspected during the preparation is checked before the start', async () => {
  const { node, controller } = guard({ server: EMPTY })
  node.isReadable = false
  await controller.prepare(signal)
  await assert.rejects(controller.start(signal), /not mounted/)
  node.isReadable = true
  await assert.rejects(controller.start(signal), MISSING)
  assert.equal(node.starts, 0)
})

test('a server that has run does not start again after its database has vanished', async () => {
  const { node, controller } = guard({})
  await controller.prepare(signal)
  await controller.start(signal)
  node.server = { ...SERVER, ...EMPTY }
  await assert.rejects(controller.start(signal), MISSING)
  assert.equal(node.starts, 1)
})

test('a container that ran before essaimd restarted is checked at its start, so that its task does not end', async () => {
  const { node, controller } = guard({ server: EMPTY, task: { status: { process: {} } } })
  await controller.prepare(signal)
  await assert.rejects(controller.start(signal), MISSING)
  assert.equal(node.starts, 0)
})

const FILES_OF_16 = { ...FILES, version: '16' }
const UPGRADES_ITSELF = { serviceAnnotations: { labels: { [SELF_UPGRADE_LABEL]: 'true' } } }
const NEWER = { versions: ['17'], env: ['PG_MAJOR=17'] }
/** Such as the upgrade image of Immich. */
const WITH_OLD_SERVER = { versions: ['18', '16'], env: ['PG_MAJOR=18'] }
const MOVED = { ...EMPTY, paths: [`${PATH}/18`] }

/** Each case names the code of the refusal, if there is one. */
const IMAGES: readonly (readonly [string, Start, string?])[] = [
  ['the same version', { image: { versions: ['16'] } }],
  ['several versions, among them the same', { image: { versions: ['17', '16'], env: ['PG_MAJOR=17'] } }],
  ['an unknown version', { image: { versions: [] } }],
  ['a newer version', { image: NEWER }, 'database-version'],
  ['a newer version without a shell', { image: { ...NEWER, versions: [] } }, 'database-version'],
  ['both versions that upgrades and moves them', { image: WITH_OLD_SERVER, task: UPGRADES_ITSELF, server: MOVED }],
  [
    'both versions that would move them without the label',
    { image: WITH_OLD_SERVER, server: MOVED },
    'database-version',
  ],
  [
    'the same version that finds nothing and still has the label',
    { image: { versions: ['16'] }, task: UPGRADES_ITSELF, server: EMPTY },
    'database-missing',
  ],
  ['an older version', { image: { versions: ['15'] } }, 'database-version'],
  ['a newer version that reads another directory', { image: NEWER, server: EMPTY }, 'database-version'],
  ['a newer version that upgrades them', { image: NEWER, task: UPGRADES_ITSELF }],
  [
    'a newer version that upgrades them into another directory of their volume',
    { image: NEWER, task: UPGRADES_ITSELF, server: { ...EMPTY, paths: [`${PATH}/17`] } },
  ],
  [
    'a newer version that would upgrade them, but reads a directory outside their volume',
    { image: NEWER, task: UPGRADES_ITSELF, server: { ...EMPTY, paths: ['/elsewhere'] } },
    'database-missing',
  ],
]

for (const [what, start, code] of IMAGES)
  test(`the files of PostgreSQL 16 ${code === undefined ? 'get' : 'never get'} a server of ${what}`, async () => {
    const { node, controller } = guard({
      ...start,
      earlier: { ...FILES_OF_16, kind: 'postgres' },
      server: { kind: 'postgres', databases: [FILES_OF_16], ...start.server },
    })
    const started = controller.start(signal)
    await (code === undefined ? started : assert.rejects(started, { code }))
    assert.equal(node.starts, code === undefined ? 1 : 0)
  })

test('the first task of a slot reports its database as soon as it exists, and repeats that for a new leader', async () => {
  const { node, clock, reports, controller } = guard({ server: EMPTY, task: { earlierDatabase: undefined } })
  void controller.wait(signal)
  await clock.advance(1_000)
  assert.deepEqual(reports, [])
  node.server = SERVER
  await clock.advance(1_000)
  assert.deepEqual(reports, [['mysql in data']])
  await clock.advance(70_000)
  assert.deepEqual(reports, [['mysql in data'], ['mysql in data']])
})

const REPORTS: readonly (readonly [string, Start, readonly string[]])[] = [
  ['a replica with a host directory', { hostDirectories: ['/srv'] }, ['mysql in data', 'directory in /srv']],
  ['a server with two databases', { server: { databases: [FILES, { ...FILES, source: 'dump' }] } }, []],
  ['another program with a host directory', { server: null, hostDirectories: ['/srv'] }, ['directory in /srv']],
  ['a job', { task: { jobIteration: 1 } }, []],
  ['a command', { task: { oneOff: {} } }, []],
]

for (const [what, start, places] of REPORTS)
  test(`${what} reports ${places.length} places of its slot's data`, async () => {
    const { clock, reports, controller } = guard(start)
    void controller.wait(signal)
    await clock.advance(1_000)
    assert.deepEqual(reports.flat(), places)
  })
