/** Starts Compose containers again, and looks whether they keep running. */
import { setTimeout as delay } from 'node:timers/promises'
import type { ContainerInspect } from '../../../shared/api-types/containers.ts'
import type { EngineClient } from '../../client.ts'
import { findContainer, unlessMissing, waitFor, type Waiting } from '../calls.ts'
import type { OldContainer } from '../model.ts'

/** A container that has run for so long counts as started. */
const STABLE_MS = 3_000
/** Applications often end a few times while their database starts. */
const MAX_ROUNDS = 5

/** Gives the container its restart policy back, and starts it if it ran before the move. */
export async function startOldContainer(client: EngineClient, { id, policy, ran }: OldContainer): Promise<void> {
  await client.json('POST', `/containers/${id}/update`, { body: { RestartPolicy: policy } }).catch(unlessMissing)
  if (ran) await client.json('POST', `/containers/${id}/start`).catch(unlessMissing)
}

/** Waits for the first result of the container's health check. @throws deadline-exceeded `migrate-timeout` */
export function awaitHealthCheck(client: EngineClient, id: string, waiting: Waiting): Promise<void> {
  return waitFor(waiting, async () => {
    const container = await findContainer(client, id)
    const isStarting = container?.State.Running === true && container.State.Health?.Status === 'starting'
    return isStarting ? `${container.Name.slice(1)} is not healthy yet` : undefined
  })
}

/** Restarts failing containers a few times. Returns a sentence for each container that does not keep running. */
export async function watchOldContainers(
  client: EngineClient,
  containers: readonly OldContainer[],
  waiting: Waiting,
): Promise<readonly string[]> {
  if (containers.length === 0) return []
  for (let round = 1; ; round += 1) {
    const before = await inspectAll(client, containers)
    await delay(STABLE_MS, undefined, { signal: waiting.signal })
    const failing = (await inspectAll(client, containers)).filter((container) => !hasKeptRunning(container, before))
    if (failing.length === 0 || round === MAX_ROUNDS) return failing.map(describeFailure)
    // A program that has exited with status 0 may have done work that must not be repeated.
    const failed = failing.filter(({ State }) => !State.Running && State.ExitCode !== 0)
    for (const { Id } of failed) await client.json('POST', `/containers/${Id}/start`)
  }
}

/** Leaves out containers that a deployment to Docker has replaced. */
async function inspectAll(
  client: EngineClient,
  containers: readonly OldContainer[],
): Promise<readonly ContainerInspect[]> {
  const found: (ContainerInspect | undefined)[] = []
  for (const { id } of containers) found.push(await findContainer(client, id))
  return found.filter((container) => container !== undefined)
}

function hasKeptRunning({ Id, State }: ContainerInspect, before: readonly ContainerInspect[]): boolean {
  const isSameRun = before.some((earlier) => earlier.Id === Id && earlier.State.StartedAt === State.StartedAt)
  return isSameRun && State.Running && !State.Restarting && State.Health?.Status !== 'unhealthy'
}

function describeFailure({ Name, State }: ContainerInspect): string {
  const name = Name.slice(1)
  const failure = State.Running ? 'keeps restarting, or is unhealthy' : `has exited with status ${State.ExitCode}`
  return `${name} ${failure}; see "docker logs ${name}"`
}
