/** Returns to Docker: removes the new services, and starts the old ones on the data that they have left. */
import type { Service } from '../../shared/api-types/swarm.ts'
import type { SwarmVolume } from '../../shared/api-types/volumes.ts'
import { failedPrecondition, messageOf, notFound } from '../../shared/base/errors.ts'
import { STACK_LABEL } from '../../shared/base/stack-labels.ts'
import { routingOf } from '../../shared/compose/routes.ts'
import { confirmed } from '../confirm.ts'
import { quoted } from '../transport.ts'
import type { Migration } from './cluster/journal.ts'
import { removeServices } from './cluster/services.ts'
import { mountsOf, networksOf, targetKey, type DataItem } from './model.ts'
import { listServices } from './cluster/objects.ts'
import { listRestarted, requireOld, startOld } from './docker/switching.ts'
import type { MigrationSession } from './session.ts'
import { describeWrites } from './transfer/measure.ts'

/** A short time limit for the new tasks must not cut the way back short. */
const MIN_TIMEOUT_MS = 120_000

/** Users paste this into a shell, and the name of a stack is any label in Docker. */
export const undoCommand = ({ options }: MigrationSession, names: readonly string[]): string =>
  [
    'essaim migrate --undo',
    ...options.from.map((url) => `--from ${url}`),
    ...names.map((name) => (/^[\w.-]+$/.test(name) ? name : quoted(name))),
  ].join(' ')

/** Returns the services of the migration, and those that its stacks have got since. */
export const selectServices = ({ names, services }: Migration, all: readonly Service[]): readonly Service[] =>
  all.filter(
    ({ Spec }) =>
      names.includes(Spec.Labels?.[STACK_LABEL] ?? '') || services.some(({ spec }) => spec.Name === Spec.Name),
  )

/**
 * Whether clients may have written to the copies. The phase alone does not say: after a crash the stack is down, and its
 * owner may have deployed it by hand. @param all the services of the new cluster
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
export async function undo(session: MigrationSession, wanted: readonly string[]): Promise<number> {
  const { options, say } = session
  const migrations = chooseMigrations(session, wanted)
  const losses: string[] = []
  for (const migration of migrations) losses.push(...(await listLosses(session, migration)))
  if (losses.length === 0) say('No write to a copied volume or folder would be lost.')
  else say('Docker has the data as it was before the move. These writes would be lost:')
  for (const loss of losses) say(`  - ${loss}`)
  if (options.isDryRun) return 0
  if (losses.length > 0) await requireConsent(session)
  for (const migration of migrations) await goBack(session, migration)
  say(
    `${wanted.join(', ')} runs in Docker again. The copies stay in the new cluster, until another migration overwrites them.`,
  )
  return 0
}

function chooseMigrations(session: MigrationSession, wanted: readonly string[]): readonly Migration[] {
  const { migrations } = session.journal.entries
  const moved = migrations.flatMap(({ names }) => names)
  const choice = `this cluster has got: ${moved.join(', ') || 'nothing'}`
  if (wanted.length === 0) throw notFound('stack', `name what should go back; ${choice}`)
  const unknown = wanted.find((name) => !moved.includes(name))
  if (unknown !== undefined) throw notFound('stack', `${unknown} has not moved from there; ${choice}`)
  const chosen = migrations.filter(({ names }) => names.some((name) => wanted.includes(name)))
  const names = chosen.flatMap((each) => each.names)
  if (names.some((name) => !wanted.includes(name)))
    throw failedPrecondition(
      'migrate-together',
      `these have moved together, and go back together: ${undoCommand(session, names)}`,
    )
  return chosen
}

async function requireConsent({ cli, options }: MigrationSession): Promise<void> {
  if (options.agrees) return
  if (cli.stdin.isTTY && (await confirmed(cli, 'Go back all the same?'))) return
  throw failedPrecondition('unconfirmed', 'Nothing was changed. If this is what you want, add --yes')
}

/** Returns a sentence for each thing that going back would lose. */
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
  const volumes = await target.json<SwarmVolume[]>('GET', '/swarm/volumes')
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

/** Swarm gives each task a new volume where the spec names none, so going back does not return to these. */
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

/** Says what became of a stack that has gone back before clients could reach it. */
export function describeReturn(migration: Migration): string {
  const isComplete = listUnnamed(migration).length === 0
  const result = isComplete ? 'and nothing is lost' : 'but without the files of its volumes that have no name'
  return `${migration.names.join(', ')} runs in Docker again, ${result}.`
}

const describeUnnamed = ({ source }: MigrationSession, item: DataItem): string =>
  `${item.target}: Docker's next task gets an empty volume in its place. The old files are in the volume ${item.source} on ${source.hostname(item.from)}, until Docker removes the stopped container`

/** Continues after an interrupt signal, because neither side serves meanwhile. */
export async function goBack(session: MigrationSession, migration: Migration): Promise<void> {
  const { source, target, journal, say } = session
  const { names, originals, data, http } = migration
  const timeoutMs = Math.max(session.waiting.timeoutMs, MIN_TIMEOUT_MS)
  const waiting = { ...session.waiting, timeoutMs, signal: new AbortController().signal }
  try {
    const own = selectServices(migration, await listServices(target))
    const removed = [...new Set([...migration.removed, ...own.map(({ ID }) => ID)])]
    await journal.record(names, { ...migration, phase: 'undoing', removed })
    if (own.length > 0) say(`Remove ${own.map(({ Spec }) => Spec.Name).join(', ')} from the new cluster`)
    await removeServices(target, removed, waiting)
    // On the same machines, Traefik needs its ports back.
    if (http && journal.entries.migrations.length === 1 && (await listServices(target)).length === 0)
      await target.json('POST', '/http/disable')
    say('Start the old tasks')
    await startOld(source, originals, waiting)
    const unnamed = listUnnamed(migration)
    say(...unnamed.map((item) => `WARNING: ${describeUnnamed(session, item)}`))
    // The next run would replace these copies with the empty volumes.
    const owned = [...journal.entries.owned, ...data.map(targetKey)].filter(
      (key) => !unnamed.map(targetKey).includes(key),
    )
    await journal.record(names, undefined, owned)
  } catch (error) {
    const advice = `Neither side may be serving. Try again with: ${undoCommand(session, names)}`
    throw failedPrecondition('migrate-undo', `cannot go back to Docker: ${messageOf(error)}\n${advice}`, {
      cause: error,
    })
  }
}
