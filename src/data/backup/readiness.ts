/** Waits for a service that has started in a temporary container, as patiently as a release does. */
import type { ContainerEngine } from '../../engine/index.ts'
import { HEALTH_DEADLINE_MS } from '../../shared/api-types/containers.ts'
import { sleep, type Clock } from '../../shared/base/clock.ts'
import { failedPrecondition } from '../../shared/base/errors.ts'
import { listTcpListeners } from '../../shared/base/tcp-listeners.ts'
import type { Database } from '../../shared/service-spec/databases.ts'
import { tryCommand, type CommandEngine } from './command.ts'

export interface ReadinessComponents {
  readonly clock: Clock
  readonly engine: CommandEngine & Pick<ContainerEngine, 'inspectBriefly'>
}

const HEALTH_POLL_MS = 250
const STEADY_POLL_MS = 1_000
/** Several consecutive polls must succeed, because a server may start listening before it finds its files unusable. */
const STEADY_POLLS = 3

/**
 * Waits until a container is healthy. A running container without a health check counts as healthy. Many images fail
 * their own check while they initialise an empty volume.
 *
 * @throws failed-precondition `restore-failed` if the container exits, or is unhealthy after `HEALTH_DEADLINE_MS`
 */
export async function untilHealthy(
  { clock, engine }: ReadinessComponents,
  id: string,
  signal: AbortSignal,
): Promise<void> {
  const deadlineMs = clock.monotonicMs() + HEALTH_DEADLINE_MS
  for (;;) {
    const { Running, Health, ExitCode } = (await engine.inspectBriefly(id)).State
    if (!Running) throw toFailure(`exited with code ${ExitCode}`)
    if (Health?.Status !== 'starting' && Health?.Status !== 'unhealthy') return
    if (Health.Status === 'unhealthy' && clock.monotonicMs() >= deadlineMs) throw toFailure('is unhealthy')
    await sleep(clock, HEALTH_POLL_MS, signal)
  }
}

const toFailure = (problem: string): Error =>
  failedPrecondition('restore-failed', `the service ${problem} in its temporary container`)

/**
 * Waits until a service on empty volumes can load a dump.
 *
 * The images of databases initialise a volume with a first server, which passes many health checks but is then stopped.
 * Only the final one listens for other containers. If none does within `HEALTH_DEADLINE_MS`, the health check decides.
 *
 * @throws as `untilHealthy`
 */
export async function untilInitialised(
  components: ReadinessComponents,
  id: string,
  database: Database | undefined,
  signal: AbortSignal,
): Promise<void> {
  const { clock, engine } = components
  const deadlineMs = clock.monotonicMs() + HEALTH_DEADLINE_MS
  for (;;) {
    await untilHealthy(components, id, signal)
    if (database === undefined || clock.monotonicMs() >= deadlineMs) return
    const listeners = await listTcpListeners((await engine.inspectBriefly(id)).State.Pid)
    if (listeners.some(({ isLoopback }) => !isLoopback)) return
    await sleep(clock, HEALTH_POLL_MS, signal)
  }
}

/**
 * Waits until the service is healthy in several consecutive polls. A database must also accept connections.
 *
 * @throws failed-precondition `restore-failed`
 */
export async function untilSteady(
  components: ReadinessComponents,
  id: string,
  database: Database | undefined,
  signal: AbortSignal,
): Promise<void> {
  const { clock, engine } = components
  for (let polls = 0; polls < STEADY_POLLS;) {
    await sleep(clock, STEADY_POLL_MS, signal)
    await untilHealthy(components, id, signal)
    const listens = !database || (await listTcpListeners((await engine.inspectBriefly(id)).State.Pid)).length > 0
    const isLoading =
      listens && database?.isLoading && (await tryCommand(engine, id, database.isLoading, signal)) !== undefined
    polls = listens && !isLoading ? polls + 1 : 0
  }
  await untilHealthy(components, id, signal)
}
