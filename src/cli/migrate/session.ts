/** Opens both sides for one run of `essaim migrate`. */
import type { SystemInfo } from '../../shared/api-types/system.ts'
import { failedPrecondition } from '../../shared/base/errors.ts'
import { createEngineClient } from '../client.ts'
import type { Cli } from '../command.ts'
import { toLines } from '../output/releases.ts'
import { registryAuthOf } from '../registry-auth.ts'
import { closeSshConnections } from '../transport.ts'
import type { Waiting } from './calls.ts'
import { Helpers } from './transfer/helpers.ts'
import type { ImageAccess } from './transfer/images.ts'
import { Journal } from './cluster/journal.ts'
import type { MigrationInput } from './plan/input.ts'
import { clusterIdOf, DockerSource } from './docker/source.ts'

export interface MigrateOptions extends Pick<MigrationInput, 'nodePairs' | 'copiesDirectories' | 'kept' | 'confirmed'> {
  readonly from: readonly string[]
  readonly isDryRun: boolean
  /** Whether to move or roll back without asking. */
  readonly agrees: boolean
  readonly sendsLogins: boolean
  readonly timeoutMs: number
}

export interface MigrationSession extends ImageAccess {
  readonly cli: Cli
  readonly options: MigrateOptions
  readonly helpers: Helpers
  readonly journal: Journal
  readonly waiting: Waiting
  readonly say: (...lines: readonly string[]) => void
}

/** Returns the session for work that must be completed even after Ctrl-C. */
export function ignoringInterrupts(session: MigrationSession): MigrationSession {
  return { ...session, waiting: { ...session.waiting, signal: new AbortController().signal } }
}

/**
 * Runs `work` with the lock, and removes the helpers afterwards.
 *
 * @throws failed-precondition `migrate-target` unless the target is a manager of the new cluster
 */
export async function withSession(
  cli: Cli,
  options: MigrateOptions,
  work: (session: MigrationSession) => Promise<number>,
): Promise<number> {
  const source = new DockerSource(options.from)
  const { endpoint } = cli.client()
  // Over ssh, the move keeps to one manager: trying the others could take minutes of the pause.
  const target = endpoint.kind === 'ssh' ? createEngineClient(endpoint) : cli.client()
  const remind = (obstacle: string): void => void cli.stderr.write(toLines([`  waiting: ${obstacle}`]))
  const waiting = { timeoutMs: options.timeoutMs, signal: cli.signal, now: () => cli.now(), remind }
  const helpers = new Helpers(source, target, waiting)
  try {
    const info = await target.json<SystemInfo>('GET', '/info')
    await source.connect()
    if (!info.Swarm.ControlAvailable || clusterIdOf(info) === source.id)
      throw failedPrecondition(
        'migrate-target',
        `${target.endpoint.url} is no manager of the new cluster. Give Docker's address to --from, and choose the cluster with "essaim context use"`,
      )
    cli.stderr.write('Look at both sides\n')
    await helpers.start()
    const journal = new Journal(target, source.id, () => helpers.requireLock())
    await journal.load()
    const loginOf = (image: string) =>
      options.sendsLogins ? { 'X-Registry-Auth': registryAuthOf(cli.configDir, image, 'anonymous') } : {}
    const say = (...lines: readonly string[]): void => void cli.stdout.write(toLines(lines))
    return await work({ cli, options, source, target, helpers, journal, waiting, loginOf, say })
  } finally {
    await helpers.stop()
    closeSshConnections()
  }
}
