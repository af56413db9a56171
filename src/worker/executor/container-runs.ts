/** Reads from the engine what the supervisor of a task must know about its container. */
import { posix } from 'node:path'
import type { Task } from '../../../proto/gen/objects.ts'
import type { BriefInspect } from '../../engine/contract.ts'
import { probePlan } from '../../runtime/container/index.ts'
import { findKeptFile } from '../../runtime/layers/index.ts'
import type { ContainerInspect } from '../../shared/api-types/containers.ts'
import { containerSpec } from './container-request.ts'
import type { ContainerRun } from './contract.ts'

export const NEVER_STARTED = '0001-01-01'
const MAX_OUTPUT_LENGTH = 200
const ABSENT: ContainerRun = { state: 'absent', id: '', ranMs: 0, health: 'none', checkOutput: '', checkTimeMs: 0 }

export const hasStarted = ({ State }: BriefInspect): boolean => !State.StartedAt.startsWith(NEVER_STARTED)

export function toRun(container: BriefInspect | undefined): ContainerRun {
  if (container === undefined || container.State.Status === 'removing') return ABSENT
  const { State, Config } = container
  const check = probePlan(Config.Healthcheck, Config.Shell)
  return {
    state: toRunState(container),
    id: State.StartedAt,
    ranMs: Math.max(0, Date.parse(State.FinishedAt) - Date.parse(State.StartedAt)),
    // The engine sets the first health status a moment after the start.
    health: check === undefined ? 'none' : (State.Health?.Status ?? 'starting'),
    checkOutput: quoteCheck(container),
    checkTimeMs: check ? Math.ceil(check.startPeriodMs + check.retries * (check.intervalMs + check.timeoutMs)) : 0,
  }
}

function toRunState(container: BriefInspect): ContainerRun['state'] {
  if (container.hasLostLayers === true && container.State.Status === 'exited') return 'absent'
  if (container.State.Restarting) return 'restarting'
  if (container.State.Running) return 'running'
  if (!hasStarted(container)) return 'created'
  return container.wasStopped === true ? 'stopped' : 'exited'
}

/** Returns the end of the last health check's output, because programs print their error last. */
export function quoteCheck({ State }: BriefInspect): string {
  const { Output = '', ExitCode = 1 } = State.Health?.Log.at(-1) ?? {}
  const output = Output.replaceAll(/\s+/g, ' ').trim()
  if (output.length > MAX_OUTPUT_LENGTH) return `…${output.slice(1 - MAX_OUTPUT_LENGTH).toWellFormed()}`
  return output || `exit status ${ExitCode}`
}

/** Returns true if a new container of the task would lack files that its users may miss. */
export async function hasKeptFiles(task: Task, { GraphDriver, Mounts }: ContainerInspect): Promise<boolean> {
  const named = containerSpec(task).mounts.filter(({ source }) => source !== '')
  const targets = new Set(named.map(({ target }) => posix.resolve('/', target)))
  const hasAnonymousVolume = Mounts.some(({ Type, Destination }) => Type === 'volume' && !targets.has(Destination))
  const layer = GraphDriver.Data?.['UpperDir']
  return hasAnonymousVolume || layer === undefined || (await findKeptFile(layer)) !== undefined
}
