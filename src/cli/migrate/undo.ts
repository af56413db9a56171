/** Returns to Docker: removes the new services, and starts the old ones on the data that they have left. */
import type { Service } from '../../shared/api-types/swarm.ts'
import type { SwarmVolume } from '../../shared/api-types/volumes.ts'
import { failedPrecondition, messageOf, notFound } from '../../shared/base/errors.ts'
import { STACK_LABEL } from '../../shared/base/stack-labels.ts'
import { routingOf } from '../../shared/compose/routes.ts'
import { confirmed } from '../confirm.ts'
import { quoted } from '../transport.ts'
import { describeWrites } from './transfer/copy.ts'
import type { Migration } from './cluster/journal.ts'
import { mountsOf, networksOf, targetKey, type DataItem } from './model.ts'
import { listServices, removeServices } from './cluster/objects.ts'
import { listRestarted, requireOld, startOld } from './docker/switching.ts'
import type { MigrationSession } from './session.ts'

/** A short time limit for the new tasks must not cut the way back short. */
const MIN_TIMEOUT_MS = 120_000

/** Users paste this into a shell, and the name of a stack is any label in Docker. */
export const undoCommand = ({ options }: MigrationSession, names: readonly string[]): string =>
  [
    'essaim migrate --undo',
    ...options.from.map((url) => `--from ${url}`),
    ...names.map((name) => (/^[\w.-]+$/.test(name) ? name : quoted(name))),
  ].join(' ')

/** That includes the services which a stack has got since. */
export const ownOf = ({ names, services }: Migration, all: readonly Service[]): readonly Service[] =>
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
  return migration.phase === 'open' || migration.phase === 'moved' || ownOf(migration, all).some(isOpen)
}

/** Returns the exit status. */
export async function undo(session: MigrationSession, wanted: readonly string[]): Promise<number> {
  const { cli, source, journal, options, say } = session
  const { migrations } = journal.entries
  const unknown = wanted.find((name) => !migrations.some(({ names }) => names.includes(name)))
  if (unknown !== undefined || wanted.length === 0) {
    const moved = migrations.flatMap(({ names }) => names).join(', ') || 'nothing'
    throw notFound(
      'stack',
      `${unknown === undefined ? 'name what should go back' : `${unknown} has not moved from there`}; this cluster has got: ${moved}`,
    )
  }
  const chosen = migrations.filter(({ names }) => names.some((name) => wanted.includes(name)))
  const names = chosen.flatMap((each) => each.names)
  if (names.some((name) => !wanted.includes(name)))
    throw failedPrecondition(
      'migrate-together',
      `these have moved together, and go back together: ${undoCommand(session, names)}`,
    )
  const losses: string[] = []
  const present = await listServices(session.target)
  for (const migration of chosen.filter((each) => mayHaveClients(each, present))) {
    const restarted = await listRestarted(source, migration.originals)
    await requireOld(
      source,
      migration.originals.filter((each) => !restarted.includes(each)),
      migration.data,
    )
    losses.push(...(await listLosses(session, migration)))
    losses.push(...restarted.map(({ name }) => `${name} was started in Docker again: check that it has its data there`))
    losses.push(...listUnnamed(migration).map((item) => describeUnnamed(session, item)))
  }
  const title = 'Docker has the data as it was before the move. These writes would be lost:'
  say(
    ...(losses.length > 0
      ? [title, ...losses.map((text) => `  - ${text}`)]
      : ['No write to a copied volume or folder would be lost.']),
  )
  if (options.isDryRun) return 0
  if (losses.length > 0 && !options.agrees && !(cli.stdin.isTTY && (await confirmed(cli, 'Go back all the same?'))))
    throw failedPrecondition('unconfirmed', 'Nothing was changed. If this is what you want, add --yes')
  for (const migration of chosen) await goBack(session, migration)
  say(
    `${names.join(', ')} runs in Docker again. The copies stay in the new cluster, until another migration overwrites them.`,
  )
  return 0
}

async function listLosses(
  { target, helpers, waiting }: MigrationSession,
  { data, clocks }: Migration,
): Promise<readonly string[]> {
  const volumes = await target.json<SwarmVolume[]>('GET', '/swarm/volumes')
  const isInPlace = ({ kind, target: name, to }: DataItem): boolean =>
    kind === 'folder' || volumes.some(({ Name, NodeID }) => Name === name && NodeID === to)
  const whole = ({ target: name, to }: DataItem): string =>
    `${name}: all changes since ${to in clocks ? new Date(Number(clocks[to]) * 1_000).toISOString() : 'the copy'}`
  const present = data.filter(isInPlace)
  const found = await describeWrites(helpers, present, clocks, waiting).catch((error: unknown) => {
    waiting.signal.throwIfAborted()
    return present.map((item) => `${whole(item)} (they cannot be listed: ${messageOf(error)})`)
  })
  return [...found, ...data.filter((item) => !isInPlace(item)).map(whole)]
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

const describeUnnamed = ({ source }: MigrationSession, item: DataItem): string =>
  `${item.target}: Docker's next task gets an empty volume in its place. The old files are in the volume ${item.source} on ${source.hostname(item.from)}, until Docker removes the stopped container`

/** Continues after an interrupt signal, because neither side serves meanwhile. */
export async function goBack(session: MigrationSession, migration: Migration): Promise<void> {
  const { source, target, journal, say } = session
  const { names, originals, data, http } = migration
  const timeoutMs = Math.max(session.waiting.timeoutMs, MIN_TIMEOUT_MS)
  const waiting = { ...session.waiting, timeoutMs, signal: new AbortController().signal }
  try {
    const own = ownOf(migration, await listServices(target))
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
