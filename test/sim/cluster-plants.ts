/** Passes frames between agents and managers, optionally with a planted bug. */
import type { AgentFrame, DispatcherFrame } from '../../proto/gen/dispatcher.ts'
import type { WorkerContext } from './cluster-worker.ts'
import type { Plant } from './plants.ts'

/** With `stale-assignments`, managers do not learn what the agent has seen, and no assignment set appears outdated. */
export function assignmentsTamper(plant: Plant | undefined): WorkerContext['tamper'] {
  if (plant !== 'stale-assignments') return { hello: (frame) => frame, assignments: (_nodeId, frame) => frame }
  const newest = new Map<string, number>()
  return {
    hello: <T>(frame: T): T => {
      const { frame: inner } = frame as AgentFrame
      return inner?.$case === 'hello'
        ? ({ frame: { ...inner, value: { ...inner.value, seenStoreIndex: 0 } } } as T)
        : frame
    },
    assignments: <T>(nodeId: string, frame: T): T => {
      const { frame: inner } = frame as DispatcherFrame
      if (inner?.$case !== 'assignments') return frame
      const storeIndex = Math.max(newest.get(nodeId) ?? 0, inner.value.storeIndex)
      newest.set(nodeId, storeIndex)
      return { frame: { ...inner, value: { ...inner.value, storeIndex } } } as T
    },
  }
}
