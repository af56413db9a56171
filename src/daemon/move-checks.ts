/**
 * Tells the leader what an automatic move would cost a task: the files that it has written outside its mounts, and its
 * open requests. Only the tasks that the leader has marked as candidates are examined.
 */
import type { Task } from '../../proto/gen/objects.ts'
import type { Strain } from '../../proto/gen/status.ts'
import type { MoveCheck } from '../../proto/gen/usage.ts'
import type { ContainerEngine } from '../engine/index.ts'
import { findKeptFile } from '../runtime/layers/index.ts'
import { bestEffort } from '../shared/base/best-effort.ts'
import type { Timer } from '../shared/base/clock.ts'
import { ReconcileLoop } from '../shared/base/reconcile-loop.ts'
import { hasInboundConnection } from '../shared/base/tcp-listeners.ts'
import { containerName } from '../shared/service-spec/templates.ts'
import type { FeatureContext } from '../worker/features/contract.ts'
import { loopPart, type Basics, type NodePart } from './node-part.ts'

/** Files are examined again after this time, because a move may wait for an image. */
const FILES_PERIOD_MS = 10_000
const CONNECTIONS_PERIOD_MS = 1_000

interface Result extends MoveCheck {
  readonly path: string | undefined
  readonly pathAtMs: number
}

export interface MoveChecks extends NodePart {
  list(): readonly MoveCheck[]
  listStrains(): readonly Partial<Strain>[]
}

export function createMoveChecks(basics: Basics, engine: Pick<ContainerEngine, 'inspect'>): MoveChecks {
  let worker: FeatureContext | undefined
  let results: readonly Result[] = []
  let timer: Timer | undefined
  const loop = new ReconcileLoop(basics, {
    part: 'examination of tasks that may move',
    failed: 'cannot examine the tasks that may move',
    round,
  })

  async function round(): Promise<void> {
    const candidates = [...(worker?.assigned()?.tasks.values() ?? [])].filter((task) => task.isMoveCandidate)
    const found: Result[] = []
    for (const task of candidates) {
      const earlier = results.find(({ taskId }) => taskId === task.id)
      // Without a result, the task stays where it is.
      await bestEffort('examine a task that may move', async () => {
        found.push(...(await examine(engine, task, earlier, basics.clock.monotonicMs())))
      })
    }
    results = found
    timer?.clear()
    if (candidates.length > 0) timer = basics.clock.after(CONNECTIONS_PERIOD_MS, () => loop.kick())
  }

  return {
    ...loopPart(loop),
    workerFeature(context) {
      worker = context
      return { programmed: async () => loop.kick() }
    },
    list: () => results.map(({ taskId, hasKeptFiles, isIdle }) => ({ taskId, hasKeptFiles, isIdle })),
    listStrains: () => results.flatMap(({ taskId, path }) => (path ? { kind: 'files', taskId, culprit: path } : [])),
  }
}

/** Returns nothing for a task that does not run. */
async function examine(
  engine: Pick<ContainerEngine, 'inspect'>,
  task: Task,
  earlier: Result | undefined,
  nowMs: number,
): Promise<readonly Result[]> {
  const { State, GraphDriver } = await engine.inspect(containerName(task))
  const layer = GraphDriver.Data?.['UpperDir']
  if (!State.Running || layer === undefined) return []
  const isFresh = earlier !== undefined && nowMs - earlier.pathAtMs < FILES_PERIOD_MS
  const { path, pathAtMs } = isFresh ? earlier : { path: await findKeptFile(layer), pathAtMs: nowMs }
  const isIdle = task.withdrawing && !(await hasInboundConnection(State.Pid))
  return [{ taskId: task.id, hasKeptFiles: path !== undefined, isIdle, path, pathAtMs }]
}
