/** The pause of a migration: the old tasks stop, the new ones prove themselves, and then clients reach them. */
import { failedPrecondition, messageOf } from '../../shared/base/errors.ts'
import { awaitHealth } from './cluster/health.ts'
import type { Migration } from './cluster/journal.ts'
import { listServices, readDestination } from './cluster/objects.ts'
import { toClosed, writeServices } from './cluster/services.ts'
import { takeSurvey } from './docker/survey.ts'
import { findRunning, stopOld } from './docker/switching.ts'
import { reportProgress, type FilledCluster } from './fill.ts'
import { targetKey, type MigrationPlan, type NewService, type OldService, type Original } from './model.ts'
import { planMigration } from './plan/index.ts'
import type { Destination } from './plan/input.ts'
import { dependenciesOf, toStartOrder, toStopOrder } from './plan/order.ts'
import type { PreparedMigration } from './prepare.ts'
import { ignoringInterrupts, type MigrationSession } from './session.ts'
import type { Copier } from './transfer/copy.ts'
import { describeReturn, rollBack, undoCommand } from './undo.ts'

/** How long the new tasks must run before clients reach them, and before the migration ends. */
const CLOSED_STABLE_MS = 1_500
const OPEN_STABLE_MS = 5_000

/**
 * @throws failed-precondition `migrate-changed` before anything has stopped; `migrate-failed` after it has rolled back
 * to Docker; `migrate-undo` if that has failed too; `migrate-open`
 */
export async function switchOver(
  session: MigrationSession,
  preparation: PreparedMigration,
  { services, copier }: FilledCluster,
): Promise<void> {
  const { journal, waiting } = session
  const { http, input } = preparation
  const { names, leaving, data } = await planAgain(session, preparation)
  const originals = leaving.filter(needsStop).map(({ original }) => original)
  const migration: Migration = { names, phase: 'switching', originals, services, data, http, clocks: {}, removed: [] }
  waiting.signal.throwIfAborted()
  await journal.record(names, migration)
  const stoppedMs = waiting.now()
  const clocks = await startClosed(session, migration, copier, input.destination).catch((cause: unknown) =>
    abandon(session, migration, cause),
  )
  await openToClients(session, { ...migration, phase: 'open', clocks }, stoppedMs)
}

function needsStop({ spec, original }: OldService): boolean {
  // Even a stopped container would start with dockerd, if it has `restart: always`.
  if (original.kind === 'compose') return true
  // A job is left alone, because an update would make it run again.
  const hasTasks = Boolean(spec.Mode?.Global ?? spec.Mode?.Replicated?.Replicas)
  return hasTasks || Boolean(spec.EndpointSpec?.Ports?.length)
}

async function abandon(session: MigrationSession, migration: Migration, cause: unknown): Promise<never> {
  const { waiting, say } = session
  const event = waiting.signal.aborted ? 'The move was interrupted' : `The move has failed: ${messageOf(cause)}`
  say(...event.split('\n'), 'No client has reached the new tasks, so the old ones start again')
  await rollBack(session, migration)
  throw failedPrecondition('migrate-failed', describeReturn(migration), { cause })
}

/** A copy can take hours. Meanwhile somebody may have deployed, or a task may have gone to another node. */
async function planAgain(
  { source, target, journal }: MigrationSession,
  { input, plan }: PreparedMigration,
): Promise<MigrationPlan> {
  const [survey, destination] = await Promise.all([takeSurvey(source), readDestination(target)])
  const fresh = planMigration({ ...input, names: plan.names, survey })
  // The new cluster now has the objects that this run has created, so only the problems of that plan count.
  const { problems } = planMigration({ ...input, names: plan.names, survey, destination, owned: journal.entries.owned })
  const toComparable = ({ services, data }: MigrationPlan): string =>
    JSON.stringify([services.map(({ spec }) => spec), data])
  if (fresh.problems.length + problems.length === 0 && toComparable(fresh) === toComparable(plan)) return fresh
  const what = fresh.problems[0] ?? problems[0] ?? 'a service or the node of a task has changed in Docker'
  throw failedPrecondition(
    'migrate-changed',
    `${what}\nDocker's services keep running. Run the command again to continue.`,
  )
}

/** The part of the pause in which a rollback loses nothing. Returns the time of each new node after the last copy. */
async function startClosed(
  session: MigrationSession,
  migration: Migration,
  copier: Copier,
  destination: Destination,
): Promise<Migration['clocks']> {
  const { source, target, waiting, say } = session
  const { originals, services, data } = migration
  say('Stop the old tasks')
  for (const group of toStopOrder(originals, services)) await stopOld(source, group, waiting)
  if (data.length > 0) say('Copy the rest')
  await copier.pass(false, reportProgress(session))
  const [writer, clocks] = await Promise.all([findRunning(source, originals, data), copier.readClocks()])
  if (writer !== undefined) throw failedPrecondition('migrate-changed', `the copy may be incomplete, because ${writer}`)
  const closed = services.flatMap((service) => toClosed(service, destination) ?? [])
  if (closed.length === services.length) {
    say('Start the new tasks, without ports and routes')
    await writeInOrder(session, closed, originals)
    await awaitHealth(target, closed, CLOSED_STABLE_MS, waiting)
  }
  waiting.signal.throwIfAborted()
  return clocks
}

/**
 * Creates each service when those that it depends on are healthy. Services that exist are opened all at the same time.
 */
async function writeInOrder(
  session: MigrationSession,
  services: readonly NewService[],
  originals: readonly Original[],
): Promise<void> {
  const { target, waiting } = session
  const existing = (await listServices(target)).map(({ Spec }) => Spec.Name)
  const missing = services.filter(({ spec }) => !existing.includes(spec.Name))
  const needed = originals.flatMap(dependenciesOf).map(({ name }) => name)
  const created: NewService[] = []
  for (const group of toStartOrder(originals).slice(0, -1)) {
    const members = missing.filter(({ spec }) => group.some(({ name }) => name === spec.Name))
    await writeServices(session, members)
    created.push(...members)
    const dependencies = members.filter(({ spec }) => needed.includes(spec.Name))
    await awaitHealth(target, dependencies, 0, waiting)
  }
  const rest = services.filter((service) => !created.includes(service))
  await writeServices(session, rest)
}

/**
 * Gives the new services their ports and routes. From here on, only the user may roll back.
 *
 * @param stoppedMs when this run has stopped the old tasks; undefined if an earlier one has
 * @throws failed-precondition `migrate-open`
 */
export async function openToClients(
  session: MigrationSession,
  migration: Migration,
  stoppedMs?: number,
): Promise<void> {
  const { source, target, journal, waiting, say } = session
  const { names, originals, services, data, http } = migration
  try {
    const rival = stoppedMs === undefined ? await findRunning(source, originals, []) : undefined
    if (rival !== undefined)
      throw failedPrecondition('migrate-changed', `old and new must not run together, but ${rival}`)
    // From now on, the copies are the data, and no later run may overwrite them.
    const owned = journal.entries.owned.filter((key) => !data.map(targetKey).includes(key))
    await journal.record(names, migration, owned)
    say('Open the ports and routes')
    if (http) await target.call('POST /http/enable', { body: http })
    // Only this side can serve now, so an interrupt waits until it has all its services.
    await writeInOrder(ignoringInterrupts(session), services, originals)
    const upMs = await awaitHealth(target, services, OPEN_STABLE_MS, waiting)
    await journal.record(names, { ...migration, phase: 'moved' })
    const pause = stoppedMs === undefined ? '' : `, after a pause of ${((upMs - stoppedMs) / 1_000).toFixed(1)} s`
    say('', `${names.join(', ')} runs on Essaim${pause}.`, ...listNextSteps(session, migration))
  } catch (error) {
    const advice = `Correct that and run the command again, or roll back with: ${undoCommand(session, names)}`
    throw failedPrecondition(
      'migrate-open',
      `${messageOf(error)}\nClients may have written to the new tasks, so the old ones stay stopped.\n${advice}`,
      { cause: error },
    )
  }
}

function listNextSteps(session: MigrationSession, { names, services }: Migration): readonly string[] {
  const isPublic = services.some(
    ({ spec }) =>
      spec.EndpointSpec?.Ports?.length || Object.keys(spec.Labels ?? {}).some((key) => key.startsWith('traefik.')),
  )
  return [
    ...(isPublic ? ['If the machines are new, change your DNS records and the addresses of other clients now.'] : []),
    'Deploy only to Essaim from now on: a deployment to Docker would start the old tasks again, on their old data.',
    `Docker keeps that data. To roll back to it: ${undoCommand(session, names)}`,
  ]
}
