/** Returns to Docker: removes the new services, and starts the old ones on the data that they have left. */
import { setTimeout as delay } from 'node:timers/promises'
import type { Service } from '../../shared/api-types/swarm.ts'
import { failedPrecondition, hasCode, messageOf, notFound } from '../../shared/base/errors.ts'
import { STACK_LABEL } from '../../shared/base/stack-labels.ts'
import { routingOf } from '../../shared/compose/routes.ts'
import { quoteWord } from '../../shared/syntax/shell.ts'
import { confirmed } from '../confirm.ts'
import { closeSshConnections } from '../transport.ts'
import type { Migration } from './cluster/journal.ts'
import { removeServices } from './cluster/services.ts'
import { mountsOf, networksOf, targetKey, type DataItem } from './model.ts'
import { listServices } from './cluster/objects.ts'
import { listRestarted, requireOld, startOld } from './docker/switching.ts'
import { toStopOrder } from './plan/order.ts'
import { ignoringInterrupts, type MigrationSession } from './session.ts'
import { describeWrites } from './transfer/measure.ts'

/** A short timeout for the new tasks must not cut the way back short. */
const MIN_TIMEOUT_MS = 120_000
const MAX_ATTEMPTS = 4
const RETRY_PAUSE_MS = 500

/** Users paste this into a shell, and the name of a stack is any label in Docker. */
export const undoCommand = ({ options }: MigrationSession, names: readonly string[]): string =>
  ['essaim migrate --undo', ...options.from.map((url) => `--from ${quoteWord(url)}`), ...names.map(quoteWord)].join(' ')

/** Returns the services of the migration, and those that its stacks have got since. */
export const selectServices = ({ names, services }: Migration, all: readonly Service[]): readonly Service[] =>
  all.filter(
    ({ Spec }) =>
      names.includes(Spec.Labels?.[STACK_LABEL] ?? '') || services.some(({ spec }) => spec.Name === Spec.Name),
  )

/**
 * Whether clients may have written to the copies. The phase alone does not say: after a crash the stack is down, and
 * its owner may have deployed it by hand. @param all the services of the new cluster
 */
export function mayHaveClients(migration: Migration, all: readonly Service[]): boolean {
  const isOpen = ({ Spec }: Service): boolean =>
    Boolean(Spec.EndpointSpec?.Ports?.length) ||
    routingOf(Spec.Labels).length > 0 ||
    !migration.services.some(({ spec }) => spec.Name === Spec.Name && !networksOf(spec).includes('host'))
  return migration.phase === 'open' || migration.phase === 'moved' || selectServices(migration, all).some(isOpen)
}

/**
 * Returns the exit status.
 *
 * @throws not-found `stack`; failed-precondition `migrate-together`, `migrate-removed`, `unconfirmed`, `migrate-undo`
 */
export async function undo(session: MigrationSession, requested: readonly string[]): Promise<number> {
  const { options, say } = session
  const migrations = chooseMigrations(session, requested)
  const losses: string[] = []
  for (const migration of migrations) losses.push(...(await listLosses(session, migration)))
  if (losses.length === 0) say('No write to a copied volume or directory would be lost.')
  else say('Docker has the data as it was before the move. These writes would be lost:')
  for (const loss of losses) say(`  - ${loss}`)
  if (options.isDryRun) return 0
  if (losses.length > 0) await requireConsent(session)
  for (const migration of migrations) await rollBack(session, migration)
  say(
    `${requested.join(', ')} runs in Docker again. The copies stay in the new cluster, until another migration overwrites them.`,
  )
  return 0
}

function chooseMigrations(session: MigrationSession, requested: readonly string[]): readonly Migration[] {
  const { migrations } = session.journal.entries
  const moved = migrations.flatMap(({ names }) => names)
  const choice = `this cluster has got: ${moved.join(', ') || 'nothing'}`
  if (requested.length === 0) throw notFound('stack', `name what should roll back; ${choice}`)
  const unknown = requested.find((name) => !moved.includes(name))
  if (unknown !== undefined) throw notFound('stack', `${unknown} has not moved from there; ${choice}`)
  const chosen = migrations.filter(({ names }) => names.some((name) => requested.includes(name)))
  const names = chosen.flatMap((each) => each.names)
  if (names.some((name) => !requested.includes(name)))
    throw failedPrecondition(
      'migrate-together',
      `these have moved together, and roll back together: ${undoCommand(session, names)}`,
    )
  return chosen
}

async function requireConsent({ cli, options }: MigrationSession): Promise<void> {
  if (options.agrees) return
  if (cli.stdin.isTTY && (await confirmed(cli, 'Roll back all the same?'))) return
  throw failedPrecondition('unconfirmed', 'Nothing was changed. If this is what you want, add --yes')
}

/** Returns a sentence for each thing that a rollback would lose. */
async function listLosses(session: MigrationSession, migration: Migration): Promise<readonly string[]> {
  const { source, target } = session
  if (!mayHaveClients(migration, await listServices(target))) return []
  const restarted = await listRestarted(source, migration.originals)
  const stopped = migration.originals.filter((each) => !restarted.includes(each))
  await requireOld(source, stopped, migration.data)
  return [
    ...(await listWrites(session, migration)),
    ...restarted.map(({ name }) => `${name} was started in Docker again: check that it has its data there`),
    ...listUnnamed(migration).map((item) => describeUnnamed(session, item)),
  ]
}

async function listWrites(
  { target, helpers, waiting }: MigrationSession,
  { data, clocks }: Migration,
): Promise<readonly string[]> {
  const volumes = await target.call('GET /swarm/volumes')
  const isInPlace = ({ kind, target: name, to }: DataItem): boolean =>
    kind === 'folder' || volumes.some(({ Name, NodeID }) => Name === name && NodeID === to)
  const describeAllChanges = ({ target: name, to }: DataItem): string =>
    `${name}: all changes since ${to in clocks ? new Date(Number(clocks[to]) * 1_000).toISOString() : 'the copy'}`
  const present = data.filter(isInPlace)
  const found = await describeWrites(helpers, present, clocks, waiting).catch((error: unknown) => {
    waiting.signal.throwIfAborted()
    return present.map((item) => `${describeAllChanges(item)} (they cannot be listed: ${messageOf(error)})`)
  })
  return [...found, ...data.filter((item) => !isInPlace(item)).map(describeAllChanges)]
}

/** Swarm gives each task a new volume where the spec names none, so a rollback does not return to these. */
export function listUnnamed({ originals, data }: Migration): readonly DataItem[] {
  const named = originals.flatMap((each) =>
    each.kind === 'swarm' ? mountsOf(each.spec).map(({ Source }) => Source) : [],
  )
  return data.filter(
    ({ source, target }) =>
      /^[\da-f]{64}$/.test(source) &&
      !named.includes(source) &&
      originals.some(({ kind, name }) => kind === 'swarm' && target.startsWith(`${name}-`)),
  )
}

/** Says what became of a stack that has rolled back before clients could reach it. */
export function describeReturn(migration: Migration): string {
  const isComplete = listUnnamed(migration).length === 0
  const result = isComplete ? 'and nothing is lost' : 'but without the files of its volumes that have no name'
  return `${migration.names.join(', ')} runs in Docker again, ${result}.`
}

const describeUnnamed = ({ source }: MigrationSession, item: DataItem): string =>
  `${item.target}: Docker's next task gets an empty volume in its place. The old files are in the volume ${item.source} on ${source.hostname(item.from)}, until Docker removes the stopped container`

/**
 * Removes the new services, and starts the old ones. Continues after an interrupt, because neither side serves
 * meanwhile.
 *
 * @throws failed-precondition `migrate-undo`, even if a container does not keep running in Docker
 */
export async function rollBack(session: MigrationSession, migration: Migration): Promise<void> {
  const timeoutMs = Math.max(session.waiting.timeoutMs, MIN_TIMEOUT_MS)
  const patient = ignoringInterrupts({ ...session, waiting: { ...session.waiting, timeoutMs } })
  const failures = await withRetries(() => switchBack(patient, migration)).catch((cause: unknown) => {
    const advice = `Neither side may be serving. Try again with: ${undoCommand(session, migration.names)}`
    throw failedPrecondition('migrate-undo', `cannot roll back to Docker: ${messageOf(cause)}\n${advice}`, { cause })
  })
  if (failures.length > 0)
    throw failedPrecondition(
      'migrate-undo',
      `${migration.names.join(', ')} is back in Docker, but does not run properly:\n${failures.join('\n')}`,
    )
}

/** Each Ctrl-C also kills the ssh processes, and with them the requests that they carry. */
async function withRetries<T>(work: () => Promise<T>): Promise<T> {
  for (let attempt = 1; ; attempt += 1) {
    try {
      return await work()
    } catch (error) {
      if (attempt === MAX_ATTEMPTS || hasCode(error, 'migrate-timeout')) throw error
      // The idle connections have ended too, and each would fail one more attempt.
      closeSshConnections()
      await delay(RETRY_PAUSE_MS)
    }
  }
}

/** Can be repeated. Returns a sentence for each container that does not keep running. */
async function switchBack(session: MigrationSession, migration: Migration): Promise<readonly string[]> {
  const { source, helpers, journal, waiting, say } = session
  const { names, originals, data } = migration
  await helpers.regainLock()
  await journal.reload()
  await removeNewSide(session, journal.entries.migrations.find((each) => each.names[0] === names[0]) ?? migration)
  say('Start the old tasks')
  const failures = await startOld(source, originals, waiting)
  const unnamed = listUnnamed(migration)
  say(...unnamed.map((item) => `WARNING: ${describeUnnamed(session, item)}`))
  // The next run would replace these copies with the empty volumes.
  const protectedKeys = unnamed.map(targetKey)
  const owned = [...journal.entries.owned, ...data.map(targetKey)].filter((key) => !protectedKeys.includes(key))
  await journal.record(names, undefined, owned)
  return failures
}

async function removeNewSide({ target, journal, waiting, say }: MigrationSession, migration: Migration): Promise<void> {
  const services = selectServices(migration, await listServices(target))
  const removed = [...new Set([...migration.removed, ...services.map(({ ID }) => ID)])]
  await journal.record(migration.names, { ...migration, phase: 'undoing', removed })
  if (services.length > 0) say(`Remove ${services.map(({ Spec }) => Spec.Name).join(', ')} from the new cluster`)
  // The order matters for data that both sides share, such as host directories on the same machine.
  for (const group of toStopOrder(migration.originals, migration.services)) {
    const ids = services.filter(({ Spec }) => group.some(({ name }) => name === Spec.Name)).map(({ ID }) => ID)
    await removeServices(target, ids, waiting)
  }
  await removeServices(target, removed, waiting)
  // On the same machines, Traefik needs its ports back.
  const isClusterEmpty = journal.entries.migrations.length === 1 && (await listServices(target)).length === 0
  if (migration.http && isClusterEmpty) await target.call('POST /http/disable')
}
