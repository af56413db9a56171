/** Which findings of the engine keep a database server from starting. Cluster tests run the real servers. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { DataPlace, MountType, Task } from '../../../../proto/gen/objects.ts'
import { withDataGuard } from '../../../../src/data/databases/guard.ts'
import type { ContainerData } from '../../../../src/engine/contract.ts'
import type { ContainerEngine } from '../../../../src/engine/index.ts'
import { silentLogger } from '../../../../src/shared/base/logger.ts'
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
  readonly server?: Partial<NonNullable<ContainerData['server']>>
  readonly hostDirectories?: readonly string[]
  readonly driverOptions?: Record<string, string>
}

/** Returns the guarded controller of a task on node a, and the findings, which a test may change. */
function guard({ earlier, server, hostDirectories = [], driverOptions = {} }: Start) {
  const mounts = [{ type: MountType.VOLUME, source: 'data', target: PATH, volume: { driverOptions } }]
  const task = Task.create({
    id: 't',
    slot: 1,
    nodeId: 'a',
    spec: { runtime: { $case: 'container', value: { mounts } } },
    earlierDatabase: DataPlace.create({ ...FILES, kind: 'mysql', nodeId: 'a', ...earlier }),
  })
  const node = { starts: 0, isReadable: true, server: { ...SERVER, ...server } }
  const findData: ContainerEngine['findData'] = async () => {
    if (!node.isReadable) throw new Error('the volume is not mounted')
    return { hostDirectories, server: node.server }
  }
  const container: Pick<TaskController, 'prepare' | 'start'> = {
    prepare: async () => undefined,
    start: async () => void (node.starts += 1),
  }
  const executor = { controller: (_task: () => Task) => container } as Executor
  const engine = { findData } as ContainerEngine
  const components = { clock: new ManualClock(), logger: silentLogger, engine, report: async () => undefined }
  return { node, controller: withDataGuard(executor, components).controller(() => task) }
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
