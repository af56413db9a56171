/**
 * Shows how a service reaches its desired state, for `service create` and `service update` without --detach. Follows
 * docker/cli, cli/command/service/progress.
 */
import { setTimeout as delay } from 'node:timers/promises'
import { failedPrecondition } from '../../shared/base/errors.ts'
import type { Cli } from '../command.ts'
import type { NodeObject, ServiceObject, TaskObject } from '../swarm-types.ts'
import { createdAtMs, finalTasks, hasFailed, slotKeyOf } from './outcome.ts'
import { withCursor } from '../output/terminal-guard.ts'
import { compareNames } from '../output/name-order.ts'
import { toPlainText } from '../../shared/base/safe-text.ts'

/** The same interval as Docker's. */
const POLL_MS = 200
/** As in Docker, only the overall line is shown when there are more tasks. */
const MAX_TASK_LINES = 20
const DEFAULT_MONITOR_MS = 5_000
/** An ended task may be from before this update. The leader begins to replace it well within this time. */
const REPLACEMENT_MS = 2_000

const STATES = [
  'new',
  'allocated',
  'pending',
  'assigned',
  'accepted',
  'preparing',
  'ready',
  'starting',
  'running',
  'complete',
  'shutdown',
  'failed',
  'rejected',
] as const
/** As in Docker, longer errors are cut. */
const MAX_ERROR_LENGTH = 75
const BAR_WIDTH = 50
const FINAL = 9

export interface ProgressOptions {
  readonly quiet: boolean
  /** Name of the service in the last message. Its id is used when there is no name. */
  readonly name?: string
}

/**
 * Resolves when the service has converged.
 * @throws failed-precondition when its update or rollback was paused, its update was rolled back, or a task has
 * failed and is not restarted
 */
export async function showConvergence(cli: Cli, serviceId: string, options: ProgressOptions): Promise<void> {
  const screen = createScreen(cli, options.quiet)
  let stableSince: number | undefined
  for (;;) {
    const client = cli.client()
    const [service, tasks, nodes] = await Promise.all([
      client.call('GET /services/{id}', { params: { id: serviceId } }),
      client.call('GET /tasks', { query: { filters: { service: [serviceId] } } }),
      client.call('GET /nodes'),
    ])
    if (service.JobStatus !== undefined && service.ScheduleStatus?.Running === false) {
      screen.verify(`job waits for its schedule ${service.ScheduleStatus.Schedule}`)
      return
    }
    failWhenStopped(service)
    failWhenRolledBack(service, tasks)
    const view = toView(service, tasks, nodes)
    screen.draw(view.lines, view.overall)
    const converged = view.done && !isUpdating(service)
    if (!converged) stableSince = undefined
    else {
      stableSince ??= cli.now()
      const left = Math.max(monitorMs(service), view.hasEnded ? REPLACEMENT_MS : 0) - (cli.now() - stableSince)
      if (left <= 0 || view.isCertain) {
        failWhenTaskFailed(service, view.failure)
        screen.verify(isJob(service) ? 'job complete' : `Service ${options.name ?? serviceId} converged`)
        return
      }
      screen.verify(`Waiting ${Math.ceil(left / 1_000)} seconds to verify that tasks are stable...`)
    }
    await delay(POLL_MS, undefined, { signal: cli.signal })
  }
}

function isUpdating({ UpdateStatus: status }: ServiceObject): boolean {
  return status?.State === 'updating' || status?.State === 'rollback_started'
}

function isJob({ Spec: { Mode } }: ServiceObject): boolean {
  return Mode?.ReplicatedJob !== undefined || Mode?.GlobalJob !== undefined
}

function failWhenTaskFailed({ Spec }: ServiceObject, task: TaskObject | undefined): void {
  if (task === undefined) return
  const reason = task.Status.Err ?? task.Status.State
  throw failedPrecondition(
    'task-failed',
    `service ${Spec.Name} has failed and is not restarted: task ${task.ID}: ${reason}`,
  )
}

function failWhenStopped({ UpdateStatus: status }: ServiceObject): void {
  if (status?.State === 'paused') throw failedPrecondition('paused', `service update paused: ${status.Message ?? ''}`)
  if (status?.State === 'rollback_paused')
    throw failedPrecondition('rollback-paused', `service rollback paused: ${status.Message ?? ''}`)
}

/**
 * Throws if the update has failed and was rolled back automatically. Docker's client exits with status 0 in this case,
 * which makes a failed deployment look like a success.
 */
function failWhenRolledBack({ UpdateStatus, PreviousSpec, Spec }: ServiceObject, tasks: readonly TaskObject[]): void {
  // An automatic rollback clears `PreviousSpec`. A rollback that the user has asked for sets it, and is no failure.
  if (UpdateStatus?.State !== 'rollback_completed' || PreviousSpec !== undefined) return
  const failed = tasks.filter((task) => task.Status.Err).sort((a, b) => createdAtMs(b) - createdAtMs(a))[0]
  const reason = failed === undefined ? '' : `: task ${failed.ID}: ${failed.Status.Err ?? ''}`
  throw failedPrecondition('rolled-back', `the update of service ${Spec.Name} has failed and was rolled back${reason}`)
}

function monitorMs({ Spec }: ServiceObject): number {
  const monitor = (Spec['UpdateConfig'] as { Monitor?: number } | undefined)?.Monitor
  return monitor === undefined || monitor === 0 ? DEFAULT_MONITOR_MS : monitor / 1e6
}

interface TaskLine {
  /** `1/3`, or the node's id. */
  readonly name: string
  /** The task's error, or a progress bar. */
  readonly text: string
  readonly failed: boolean
}

interface View {
  readonly overall: string
  readonly lines: readonly TaskLine[]
  /** Whether each slot has a running task, or has ended permanently. */
  readonly done: boolean
  /** A task that has failed and is not restarted. */
  readonly failure: TaskObject | undefined
  /** Whether nothing can change the result any more. */
  readonly isCertain: boolean
  readonly hasEnded: boolean
}

function toView(service: ServiceObject, tasks: readonly TaskObject[], nodes: readonly NodeObject[]): View {
  const { Mode } = service.Spec
  const alive = new Set(nodes.filter((node) => node.Status.State !== 'down').map((node) => node.ID))
  const job = isJob(service)
  const iteration = service.JobStatus?.JobIteration.Index
  const keyOf = slotKeyOf(service)
  const ofRun = tasks.filter((task) => !job || task.JobIteration?.Index === iteration)
  const final = finalTasks(ofRun, keyOf)
  const shouldRun = (task: TaskObject): boolean =>
    (task.DesiredState === 'running' || task.DesiredState === 'ready') && (!task.NodeID || alive.has(task.NodeID))
  const bySlot = new Map<string, TaskObject>()
  for (const task of ofRun.filter((each) => job || shouldRun(each) || final.includes(each))) {
    const known = bySlot.get(keyOf(task))
    if (known === undefined || createdAtMs(task) > createdAtMs(known)) bySlot.set(keyOf(task), task)
  }
  const total = Mode?.Replicated?.Replicas ?? Mode?.ReplicatedJob?.TotalCompletions ?? bySlot.size
  const slots = [...bySlot].sort(([a], [b]) => compareNames(a, b))
  const failed = final.filter(hasFailed)
  const finished = slots.filter(
    ([, task]) => task.Status.State === (job ? 'complete' : 'running') || (final.includes(task) && !hasFailed(task)),
  ).length
  const lines =
    total > MAX_TASK_LINES
      ? []
      : slots.map(([, task], index) => ({
          name: Mode?.Replicated === undefined ? (task.NodeID ?? '').slice(0, 12) : `${index + 1}/${total}`,
          failed: (task.Status.Err ?? '') !== '',
          text: describe(task),
        }))
  return {
    overall: `overall progress: ${finished} out of ${total} tasks`,
    lines,
    done: finished + failed.length === total && bySlot.size <= total,
    failure: failed[0],
    isCertain: job && total > 0 && failed.length === 0,
    hasEnded: final.length > 0,
  }
}

function describe(task: TaskObject): string {
  const state = task.Status.State
  const error = (task.Status.Err ?? '').replaceAll('\n', ' ')
  if (error !== '') return error.length > MAX_ERROR_LENGTH ? `${error.slice(0, MAX_ERROR_LENGTH - 1)}…` : error
  const step =
    Math.max(
      0,
      STATES.findIndex((each) => each === state),
    ) + 1
  const filled = Math.min(BAR_WIDTH, Math.round((Math.min(step, FINAL) / FINAL) * BAR_WIDTH))
  return `${state.padEnd(10)}[${'='.repeat(Math.max(0, filled - 1))}>${' '.repeat(BAR_WIDTH - filled)}] `
}

interface Screen {
  draw(lines: readonly TaskLine[], overall: string): void
  verify(text: string): void
}

function createScreen({ stdout }: Cli, quiet: boolean): Screen {
  if (quiet) return { draw: () => undefined, verify: () => undefined }
  return stdout.isTTY ? drawingScreen(stdout) : lineScreen(stdout)
}

/** Updates the lines in place, for a terminal. */
function drawingScreen(stdout: NodeJS.WriteStream): Screen {
  let drawn: readonly string[] = []
  let body: readonly string[] = []
  let verified: readonly string[] = []
  const show = (): void => {
    const lines = [...body, ...verified]
    if (lines.join('\n') === drawn.join('\n')) return
    const up = drawn.length > 0 ? `\x1b[${drawn.length}A` : ''
    withCursor(stdout).write(`${up}${lines.map((line) => `\x1b[2K${toPlainText(line)}\n`).join('')}`)
    drawn = lines
  }
  return {
    draw(lines, overall) {
      body = [overall, ...lines.map(({ name, text }) => `${name}: ${text}`)]
      show()
    },
    verify(text) {
      verified = [`verify: ${text} `]
      show()
    },
  }
}

/**
 * Prints each new line once, for an output that is not a terminal. Shows task names, errors and totals, but no progress
 * bars.
 */
function lineScreen(stdout: NodeJS.WriteStream): Screen {
  const printed = new Map<string, string>()
  const printChange = (key: string, line: string): void => {
    if (printed.get(key) === line) return
    printed.set(key, line)
    stdout.write(`${line}\n`)
  }
  return {
    draw(lines, overall) {
      printChange('overall', overall)
      for (const { name, text, failed } of lines) {
        if (failed) printChange(name, `${name}: ${text}`)
        else if (!printed.has(name)) printChange(name, `${name}:  `)
      }
    },
    verify: (text) => printChange('verify', `verify: ${text} `),
  }
}
