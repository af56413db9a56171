/** The steps of a migration, in their order. docs/design/migration.md says why each is safe to interrupt. */
import { failedPrecondition, messageOf } from '../../shared/base/errors.ts'
import { confirmed } from '../confirm.ts'
import type { Migration } from './cluster/journal.ts'
import { listServices } from './cluster/objects.ts'
import { listRestarted } from './docker/switching.ts'
import { fill } from './fill.ts'
import { prepare } from './prepare.ts'
import { formatPreparation } from './report.ts'
import type { MigrationSession } from './session.ts'
import { takeSurvey } from './docker/survey.ts'
import { openToClients, switchOver } from './switch-over.ts'
import { describeReturn, rollBack, listUnnamed, mayHaveClients, selectServices, undoCommand } from './undo.ts'

/**
 * Returns the exit status.
 *
 * @param requested empty for all stacks
 * @throws an error whose message says which side runs, and what to do
 */
export async function move(session: MigrationSession, requested: readonly string[]): Promise<number> {
  const { cli, options, say } = session
  await settleEarlier(session, requested)
  const names = await listUnmoved(session, requested)
  const hasAllMoved = names.length === 0 && session.journal.entries.migrations.length > 0
  if (hasAllMoved) return 0
  const preparation = await prepare(session, names)
  const { plan } = preparation
  cli.stdout.write(formatPreparation(preparation))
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

/** Returns the stacks that still have to move. Without names, it considers all stacks in Docker. */
async function listUnmoved(
  { source, journal }: MigrationSession,
  requested: readonly string[],
): Promise<readonly string[]> {
  const moved = journal.entries.migrations.flatMap(({ names }) => names)
  const all = requested.length > 0 ? requested : (await takeSurvey(source)).services.map(({ stack }) => stack)
  return all.filter((name) => !moved.includes(name))
}

/** Deals with the earlier moves of these stacks. Afterwards, each has either moved or runs in Docker. */
async function settleEarlier(session: MigrationSession, requested: readonly string[]): Promise<void> {
  for (const migration of session.journal.entries.migrations) {
    const isNamed = requested.some((name) => migration.names.includes(name))
    if (requested.length > 0 && !isNamed) continue
    if (migration.phase === 'moved') {
      if (isNamed) await requireStillMoved(session, migration)
      session.say(`${migration.names.join(', ')} has moved already.`)
    } else await settleInterrupted(session, migration)
  }
}

async function settleInterrupted(session: MigrationSession, migration: Migration): Promise<void> {
  const { target, options, say } = session
  const names = migration.names.join(', ')
  const unfinished = (message: string): Error => failedPrecondition('migrate-unfinished', message)
  if (options.isDryRun) throw unfinished(`the move of ${names} was interrupted; run the command without --dry-run`)
  if (migration.phase === 'open') {
    say(`Continue the move of ${names}`)
    return openToClients(session, migration)
  }
  if (mayHaveClients(migration, await listServices(target)))
    throw unfinished(
      `the move of ${names} was interrupted, but it serves clients in the new cluster. ` +
        `Another move would overwrite what they have written. To give that up: ${undoCommand(session, migration.names)}`,
    )
  // The copy has to be compared again, which takes a while. Meanwhile the old tasks serve.
  say(`The move of ${names} was interrupted, so it begins again`)
  await rollBack(session, migration)
  if (listUnnamed(migration).length > 0)
    throw unfinished(`${describeReturn(migration)} Restore them before you move it.`)
}

/** Users try a move, return to Docker by hand, and want to move again. */
async function requireStillMoved(session: MigrationSession, migration: Migration): Promise<void> {
  const { names, originals, services } = migration
  const [restarted] = await listRestarted(session.source, originals)
  const isRemoved = services.length > 0 && selectServices(migration, await listServices(session.target)).length === 0
  if (restarted === undefined && !isRemoved) return
  const what = restarted ? `${restarted.name} runs in Docker again` : 'was removed from this cluster'
  throw failedPrecondition(
    'migrate-changed',
    `${names.join(', ')} has moved already, but ${what}. To move it again, first give up the copy: ${undoCommand(session, names)}`,
  )
}
