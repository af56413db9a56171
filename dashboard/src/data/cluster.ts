/** The objects that most pages need. They are loaded once for the whole page. */
import type { Node } from '../../../src/shared/api-types/cluster.ts'
import type { CurrentUsage } from '../../../src/shared/api-types/metrics.ts'
import type { ClusterStatus } from '../../../src/shared/api-types/status.ts'
import type { Service, Task } from '../../../src/shared/api-types/swarm.ts'
import type { SwarmVolume } from '../../../src/shared/api-types/volumes.ts'
import { api } from '../api.ts'
import { useLive, useLoader, type Live, type Loader } from './live.ts'

/** Events keep the tasks current, so this is only a safety net. */
const FULL_RELOAD_MS = 5 * 60_000
/** Ids that fit into the URL of one request. If more tasks have changed, all are loaded. */
const MAX_IDS = 200

export const useNodes = (): Live<readonly Node[]> => useLive('GET /nodes', { on: ['node'], everyMs: 30_000 })

/** Each service has its `ServiceStatus`. */
export const useServices = (): Live<readonly Service[]> =>
  useLive('GET /services', { query: { status: true }, on: ['service', 'task'], everyMs: 30_000 })

export const useVolumes = (): Live<readonly SwarmVolume[]> => useLive('GET /swarm/volumes')

export const useStatus = (): Live<ClusterStatus> => useLive('GET /status', { everyMs: 5_000 })

export const useUsage = (): Live<CurrentUsage> => useLive('GET /metrics/current')

/** Thousands of tasks are megabytes of JSON, so only those that events name are loaded again. */
const loadTasks: Loader<readonly Task[]> = async (signal, previous, events) => {
  const ids = new Set(events?.map(({ Actor }) => Actor.ID))
  if (previous === undefined || events === undefined || ids.size > MAX_IDS) return api.call('GET /tasks', { signal })
  if (ids.size === 0) return previous
  const changed = await api.call('GET /tasks', { query: { filters: { id: [...ids] } }, signal })
  return [...previous.filter(({ ID }) => !ids.has(ID)), ...changed]
}

/** Returns all tasks, also those that have ended, in no particular order. */
export const useTasks = (): Live<readonly Task[]> =>
  useLoader('tasks', loadTasks, { on: ['task'], everyMs: FULL_RELOAD_MS })
