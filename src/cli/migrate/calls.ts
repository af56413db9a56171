/** Calls that the steps of a migration share. They work with dockerd and with essaimd. */
import { setTimeout as delay } from 'node:timers/promises'
import type { ContainerInspect } from '../../shared/api-types/containers.ts'
import type { Service, ServiceSpec, Task } from '../../shared/api-types/swarm.ts'
import { deadlineExceeded, EssaimError, failedPrecondition } from '../../shared/base/errors.ts'
import { parseText, tree } from '../../shared/compose/values.ts'
import { hasEngineCode } from '../client-errors.ts'
import type { EngineClient } from '../client.ts'

const POLL_MS = 200
const FIRST_REMINDER_MS = 10_000
const REMINDER_MS = 30_000
/** An update is refused if the orchestrator has written the service meanwhile. */
const UPDATE_ATTEMPTS = 5

export interface Waiting {
  readonly timeoutMs: number
  readonly signal: AbortSignal
  now(): number
  /** Tells the user what a long wait is for. */
  remind(obstacle: string): void
}

/**
 * Asks until `obstacle` returns undefined.
 *
 * @throws deadline-exceeded `migrate-timeout`, with the last obstacle
 */
export async function waitFor(waiting: Waiting, obstacle: () => Promise<string | undefined>): Promise<void> {
  const endMs = waiting.now() + waiting.timeoutMs
  let reminderMs = waiting.now() + FIRST_REMINDER_MS
  for (;;) {
    const found = await obstacle()
    if (found === undefined) return
    if (waiting.now() > endMs) throw deadlineExceeded('migrate-timeout', `the time is up: ${found}`)
    if (waiting.now() > reminderMs) {
      waiting.remind(found)
      reminderMs = waiting.now() + REMINDER_MS
    }
    await delay(POLL_MS, undefined, { signal: waiting.signal })
  }
}

/** For `catch`: turns "not found" into undefined. */
export function unlessMissing(error: unknown): undefined {
  if (error instanceof EssaimError && error.class === 'not-found') return undefined
  throw error
}

export function findContainer(client: EngineClient, reference: string): Promise<ContainerInspect | undefined> {
  return client.json<ContainerInspect>('GET', `/containers/${reference}/json`).catch(unlessMissing)
}

/** Like `Promise.all`, but nothing is still at work when it throws. */
export async function allEnded<T>(work: readonly Promise<T>[]): Promise<T[]> {
  await Promise.allSettled(work)
  return Promise.all(work)
}

export async function listTasks(client: EngineClient, serviceIds: readonly string[]): Promise<readonly Task[]> {
  // A filter fails for a service that has been removed.
  return (await client.json<Task[]>('GET', '/tasks')).filter(({ ServiceID = '' }) => serviceIds.includes(ServiceID))
}

/** Whether the task may have processes, now or soon. */
export const isLive = ({ NodeID, Status }: Task): boolean =>
  Boolean(NodeID) && !['complete', 'shutdown', 'failed', 'rejected', 'remove', 'orphaned'].includes(Status.State)

export const isUp = ({ DesiredState, Status }: Task): boolean =>
  DesiredState === 'running' && Status.State === 'running'

export async function updateService(client: EngineClient, name: string, spec: ServiceSpec): Promise<void> {
  for (let attempt = 1; ; attempt += 1) {
    const { ID, Version } = await client.json<Service>('GET', `/services/${name}`)
    try {
      await client.json('POST', `/services/${ID}/update`, { query: { version: Version.Index }, body: spec })
      return
    } catch (error) {
      if (attempt === UPDATE_ATTEMPTS || !hasEngineCode(error, 'out-of-sequence')) throw error
    }
  }
}

/**
 * Returns the output of a load or an import. Their errors come in the stream, after the status 200.
 *
 * @throws failed-precondition `migrate-image` if the stream reports an error
 */
export async function finish(messages: AsyncIterable<unknown>): Promise<string> {
  let output = ''
  for await (const message of messages) {
    const { error, errorDetail, stream } = tree(message)
    if (error ?? errorDetail) throw failedPrecondition('migrate-image', String(error ?? tree(errorDetail)['message']))
    output += parseText(stream) ?? ''
  }
  return output
}
