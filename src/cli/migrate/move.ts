/** The steps of a migration, in their order. docs/design/migration.md says why each is safe to interrupt. */
import { failedPrecondition, messageOf } from '../../shared/base/errors.ts'
import { formatSize } from '../../shared/base/units.ts'
import { confirmed } from '../confirm.ts'
import { startCopier, type Copier } from './transfer/copy.ts'
import { copyImage, spreadImages } from './transfer/images.ts'
import type { Migration } from './cluster/journal.ts'
import { targetKey, withContainer, type NewService, type MigrationPlan } from './model.ts'
import {
  awaitHealth,
  copyFiles,
  createSurroundings,
  listServices,
  readDestination,
  toClosed,
  withNewIds,
  writeServices,
} from './cluster/objects.ts'
import { findRunning, listRestarted, stopOld } from './docker/switching.ts'
import type { Destination } from './plan/input.ts'
import { planMigration } from './plan/index.ts'
import { formatPreparation, prepare, type PreparedMigration } from './prepare.ts'
import type { MigrationSession } from './session.ts'
import { takeSurvey } from './docker/survey.ts'
import { importTraefik } from './docker/traefik.ts'
import { goBack, listUnnamed, mayHaveClients, ownOf, undoCommand } from './undo.ts'

/** As for a move between nodes: the copy is repeated until it is this quick. */
const QUICK_PASS_MS = 3_000
const MAX_PASSES = 3
const PROGRESS_MS = 5_000
/** How long the new tasks must run before clients reach them, and before the migration ends. */
const CLOSED_STABLE_MS = 1_500
const OPEN_STABLE_MS = 5_000
const WITHOUT_UNNAMED = 'runs in Docker again, but without the files of its volumes that have no name.'

/** Returns the exit status. @param wanted empty for all stacks */
export async function move(session: MigrationSession, wanted: readonly string[]): Promise<number> {
  const { cli, options, say } = session
  const names = await continueEarlier(session, wanted)
  if (names === undefined) return 0
  const preparation = await prepare(session, names)
  const { plan } = preparation
  cli.stdout.write(formatPreparation(session, preparation))
  if (plan.problems.length > 0) throw failedPrecondition('migrate-refused', '\nNothing was moved.')
  if (options.isDryRun) return 0
  if (cli.stdin.isTTY && !options.agrees && !(await confirmed(cli, `\nMove ${plan.names.join(', ')}?`))) return 1
  say('')
  const filled = await fill(session, preparation).catch((error: unknown) => {
    throw failedPrecondition(
      'migrate-copy',
      `${messageOf(error)}\nDocker's services keep running. Run the command again to continue.`,
      { cause: error },
    )
  })
  await switchOver(session, preparation, filled)
  return 0
}

/** Deals with runs that were interrupted. Returns the names that still have to move, or undefined if none has. */
async function continueEarlier(
  session: MigrationSession,
  wanted: readonly string[],
): Promise<readonly string[] | undefined> {
  const { journal, options, say } = session
  for (const migration of journal.entries.migrations) {
    const { phase } = migration
    const names = migration.names.join(', ')
    if (wanted.length > 0 && !wanted.some((name) => migration.names.includes(name))) continue
    if (phase === 'moved') {
      if (wanted.length > 0) await requireStillMoved(session, migration)
      say(`${names} has moved already.`)
    } else if (options.isDryRun)
      throw failedPrecondition(
        'migrate-unfinished',
        `the move of ${names} was interrupted; run the command without --dry-run`,
      )
    else if (phase === 'open') {
      say(`Continue the move of ${names}`)
      await open(session, migration)
    } else if (mayHaveClients(migration, await listServices(session.target)))
      throw failedPrecondition(
        'migrate-unfinished',
        `the move of ${names} was interrupted, but it serves clients in the new cluster. Another move would overwrite what they have written. To give that up: ${undoCommand(session, migration.names)}`,
      )
    else {
      // The copy has to be compared again, which takes a while. Meanwhile the old tasks serve.
      say(`The move of ${names} was interrupted, so it begins again`)
      await goBack(session, migration)
      if (listUnnamed(migration).length > 0)
        throw failedPrecondition('migrate-unfinished', `${names} ${WITHOUT_UNNAMED} Restore them before you move it.`)
    }
  }
  const moved = journal.entries.migrations.flatMap(({ names }) => names)
  if (moved.length === 0) return wanted
  const all = wanted.length > 0 ? wanted : (await takeSurvey(session.source)).services.map(({ stack }) => stack)
  const left = all.filter((name) => !moved.includes(name))
  return left.length === 0 ? undefined : left
}

/** Users try a move, return to Docker by hand, and want to move again. */
async function requireStillMoved(session: MigrationSession, migration: Migration): Promise<void> {
  const { names, originals, services } = migration
  const [restarted] = await listRestarted(session.source, originals)
  const isRemoved = services.length > 0 && ownOf(migration, await listServices(session.target)).length === 0
  if (restarted === undefined && !isRemoved) return
  const what = restarted ? `${restarted.name} runs in Docker again` : 'was removed from this cluster'
  throw failedPrecondition(
    'migrate-changed',
    `${names.join(', ')} has moved already, but ${what}. To move it again, first give up the copy: ${undoCommand(session, names)}`,
  )
}

/** Brings everything over while the old tasks run. */
async function fill(session: MigrationSession, { input, plan, images, traefik }: PreparedMigration): Promise<Filled> {
  const { target, helpers, journal, waiting, say } = session
  const created = [...plan.data.map(targetKey), ...plan.files.map(({ id }) => id)]
  await journal.record(plan.names, undefined, [...journal.entries.owned, ...created])
  await createSurroundings(target, plan)
  await copyFiles(session, helpers, plan.files, waiting)
  if (traefik) say(...(await importTraefik(target, traefik, waiting.now())).map((text) => `WARNING: Traefik: ${text}`))
  say('Bring the images to the nodes')
  const services: NewService[] = []
  for (const service of await withNewIds(target, plan.services)) {
    const { Name } = service.spec
    const Image = await copyImage(session, images.get(Name) ?? { reference: '' }, waiting.signal)
    services.push({ ...service, spec: { ...withContainer(service.spec, { Image }), Name } })
  }
  await spreadImages(session, services, waiting)
  await helpers.removeAll()
  const copier = await startCopier(helpers, plan.data, input.measurements, waiting)
  for (let pass = 1; pass <= MAX_PASSES && plan.data.length > 0; pass += 1) {
    say(pass === 1 ? 'Copy the data while the old tasks run' : 'Copy what has changed meanwhile')
    const startedMs = waiting.now()
    await copier.pass(true, reportProgress(session))
    if (waiting.now() - startedMs < QUICK_PASS_MS) break
  }
  return { services, copier }
}

function reportProgress({ waiting, say }: MigrationSession): (count: number) => void {
  let bytes = 0
  let reportedMs = waiting.now()
  return (count) => {
    bytes += count
    if (waiting.now() - reportedMs < PROGRESS_MS) return
    reportedMs = waiting.now()
    say(`  ${formatSize(bytes)} sent, compressed`)
  }
}

/** A copy can take hours. Meanwhile somebody may have deployed, or a task may have gone to another node. */
async function planAgain(
  { source, target, journal }: MigrationSession,
  { input, plan }: PreparedMigration,
): Promise<MigrationPlan> {
  const [survey, destination] = await Promise.all([takeSurvey(source), readDestination(target)])
  const fresh = planMigration({ ...input, names: plan.names, survey })
  // The new cluster now has what this run has created, so only the problems of that plan count.
  const { problems } = planMigration({ ...input, names: plan.names, survey, destination, owned: journal.entries.owned })
  const essence = ({ services, data }: MigrationPlan): string =>
    JSON.stringify([services.map(({ spec }) => spec), data])
  if (fresh.problems.length + problems.length === 0 && essence(fresh) === essence(plan)) return fresh
  const what = fresh.problems[0] ?? problems[0] ?? 'a service or the node of a task has changed in Docker'
  throw failedPrecondition(
    'migrate-changed',
    `${what}\nDocker's services keep running. Run the command again to continue.`,
  )
}

interface Filled {
  readonly services: readonly NewService[]
  readonly copier: Copier
}

async function switchOver(
  session: MigrationSession,
  preparation: PreparedMigration,
  { services, copier }: Filled,
): Promise<void> {
  const { journal, waiting, say } = session
  const { names, leaving, data } = await planAgain(session, preparation)
  // An update would make a job run again. A stopped container with `restart: always` would start with dockerd.
  const originals = leaving
    .filter(
      ({ spec, original }) =>
        original.kind === 'compose' ||
        (spec.Mode?.Global ?? (spec.Mode?.Replicated?.Replicas || spec.EndpointSpec?.Ports?.length)),
    )
    .map(({ original }) => original)
  const { http, input } = preparation
  const migration: Migration = { names, phase: 'switching', originals, services, data, http, clocks: {}, removed: [] }
  await journal.record(names, migration)
  const stoppedMs = waiting.now()
  const clocks = await startClosed(session, migration, copier, input.destination).catch(async (cause: unknown) => {
    say(...`The move ${waiting.signal.aborted ? 'was interrupted' : `has failed: ${messageOf(cause)}`}`.split('\n'))
    say('No client has reached the new tasks, so the old ones start again')
    await goBack(session, migration)
    const result = `${names.join(', ')} ${listUnnamed(migration).length > 0 ? WITHOUT_UNNAMED : 'runs in Docker again, and nothing is lost.'}`
    throw failedPrecondition('migrate-failed', result, { cause })
  })
  await open(session, { ...migration, phase: 'open', clocks }, stoppedMs)
}

/** The part of the pause in which going back loses nothing. Returns the time of each new node after the last copy. */
async function startClosed(session: MigrationSession, migration: Migration, copier: Copier, destination: Destination) {
  const { source, target, waiting, say } = session
  const { originals, services, data } = migration
  say('Stop the old tasks')
  await stopOld(source, originals, waiting)
  if (data.length > 0) say('Copy the rest')
  await copier.pass(false, reportProgress(session))
  const [writer, clocks] = await Promise.all([findRunning(source, originals, data), copier.readClocks()])
  if (writer !== undefined) throw failedPrecondition('migrate-changed', `the copy may be incomplete, because ${writer}`)
  const closed = services.flatMap((service) => toClosed(service, destination) ?? [])
  if (closed.length === services.length) {
    say('Start the new tasks, without ports and routes')
    await writeServices(session, closed)
    await awaitHealth(target, closed, CLOSED_STABLE_MS, waiting)
  }
  return clocks
}

/** @param stoppedMs when this run has stopped the old tasks; undefined if an earlier one has */
async function open(session: MigrationSession, migration: Migration, stoppedMs?: number): Promise<void> {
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
    if (http) await target.json('POST', '/http/enable', { body: http })
    await writeServices(session, services)
    const upMs = await awaitHealth(target, services, OPEN_STABLE_MS, waiting)
    await journal.record(names, { ...migration, phase: 'moved' })
    const pause = stoppedMs === undefined ? '' : `, after a pause of ${((upMs - stoppedMs) / 1_000).toFixed(1)} s`
    say('', `${names.join(', ')} runs on Essaim${pause}.`, ...listNextSteps(session, migration))
  } catch (error) {
    const advice = `Correct that and run the command again, or go back with: ${undoCommand(session, names)}`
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
    `Docker keeps that data. To go back to it: ${undoCommand(session, names)}`,
  ]
}
