/**
 * The steps that `essaim volume restore` and `essaim backup restore` share: the confirmation, the restore, and its
 * report.
 */
import type { RestoredVolume } from '../shared/api-types/backups.ts'
import { describeEntry, type HistoryRestoreRequest } from '../shared/api-types/volume-history.ts'
import type { SwarmVolume } from '../shared/api-types/volumes.ts'
import { invalidArgument } from '../shared/base/errors.ts'
import { humanDuration } from '../shared/base/units.ts'
import { titleOf, withProgress } from './backup-progress.ts'
import type { Cli, ExitStatus, OptionSpec, OptionValues } from './command.ts'
import { confirmed } from './confirm.ts'
import { resolveLocalTime } from './values.ts'

export const RESTORE_OPTIONS: readonly OptionSpec[] = [
  { flags: '--as <name>', help: 'Restore into a new volume of this name, and leave the original alone' },
  { flags: '--keep <volume>', list: true, help: 'Leave this other volume of the same tasks as it is' },
  {
    flags: '--node <node>',
    help: 'Node that gets a backup (default: the node of the volume, or another one if that is down)',
  },
  {
    flags: '--stack <name>',
    help: 'With --as: Stack that owns the new volume (default: the one that its name begins with)',
  },
  { flags: '-y, --yes', help: 'Do not ask before data is replaced' },
]

export const inSeconds = (time: string): string => time.replace(/\.\d+Z$/, 'Z')
export const formatAge = (time: string, nowMs: number): string =>
  `${humanDuration(Math.max(0, nowMs - Date.parse(time)) / 1_000).toLowerCase()} ago`

/**
 * Asks only at a terminal, and not for `--as`, which replaces nothing.
 *
 * @throws invalid-argument `bad-restore` if a flag has an empty value; failed-precondition `not-serving`
 */
export async function restoreVolumes(
  cli: Cli,
  chosen: Pick<HistoryRestoreRequest, 'Volumes' | 'Points' | 'OnlyBackups'>,
  options: OptionValues,
): Promise<ExitStatus> {
  const { at, as, node, stack } = options as Partial<Record<string, string>>
  // With an unset shell variable, `--as` would replace the live data.
  const empty = ['as', 'at', 'point'].find((flag) => [options[flag]].flat().includes(''))
  if (empty !== undefined) throw invalidArgument('bad-restore', `--${empty} must not be empty`)
  const requested = {
    ...chosen,
    At: resolveLocalTime(at, cli.now()),
    As: as,
    Node: node,
    Stack: stack,
    Keep: options['keep'] as string[] | undefined,
  }
  const asks = cli.stdin.isTTY && options['yes'] !== true && as === undefined
  const body = asks ? await askAbout(cli, requested) : requested
  if (body === undefined) {
    cli.stderr.write('Nothing was changed.\n')
    return 1
  }
  const { awaitVolumeUsers, listServingTasks } = await import('./service/resumption.ts')
  const serving = as === undefined ? await listServingTasks(cli) : []
  const { signal } = cli
  const { OnlyBackups, ...ofBackups } = body
  const restoring: Promise<readonly RestoredVolume[]> =
    OnlyBackups === true && !asks
      ? cli.client().call('POST /backups/restore', { body: ofBackups, signal })
      : cli.client().call('POST /volume-history/restore', { body, signal })
  const restored = await withProgress(cli, restoring)
  report(cli, restored, body)
  if (serving.length > 0) await awaitVolumeUsers(cli, serving, await findVolumes(cli, restored), 'the data is restored')
  return 0
}

async function findVolumes(cli: Cli, restored: readonly RestoredVolume[]): Promise<readonly SwarmVolume[]> {
  const volumes = await cli.client().call('GET /swarm/volumes')
  return volumes.filter(({ Name, Node }) => restored.some((each) => each.Name === Name && each.Node === Node))
}

/** Returns a request for exactly the data that the user has agreed to; undefined after a no. */
async function askAbout(cli: Cli, requested: HistoryRestoreRequest): Promise<HistoryRestoreRequest | undefined> {
  const plan = await cli.client().call('POST /volume-history/restore', { body: { ...requested, DryRun: true } })
  for (const volume of plan) {
    const { Time, Source, Warning } = volume
    cli.stdout.write(
      `${titleOf(volume)} returns to ${inSeconds(Time)}, ${formatAge(Time, cli.now())} (${describeEntry(Source)}).\n`,
    )
    if (Warning) cli.stdout.write(`WARNING: ${Warning}\n`)
  }
  if (plan.some(({ KeptAs }) => KeptAs !== ''))
    cli.stdout.write(
      'The tasks that use it restart without the later changes. The current data is kept, so you can undo this.\n',
    )
  if (!(await confirmed(cli, 'Restore?'))) return undefined
  return { ...requested, At: undefined, Points: plan.map(({ Source }) => Source.ID) }
}

function report(
  cli: Cli,
  restored: readonly RestoredVolume[],
  { As, Volumes = [], Keep = [] }: HistoryRestoreRequest,
): void {
  for (const volume of restored) {
    const { Time, KeptAs, Stack, Warning } = volume
    const owner = As !== undefined && Stack ? `; it belongs to the stack ${Stack}` : ''
    const kept = KeptAs === '' ? '' : `; the replaced data is in the volume ${KeptAs}`
    cli.stdout.write(`${titleOf(volume)}: restored as of ${inSeconds(Time)}${kept}${owner}\n`)
    cli.stderr.write(`The data of ${volume.Name} is from ${formatAge(Time, cli.now())}.\n`)
    if (Warning) cli.stderr.write(`WARNING: ${Warning}\n`)
  }
  const undoable = restored.filter(({ UndoPoint }) => UndoPoint !== undefined)
  const names = undoable.map(({ Name, Node }) => (Volumes.includes(Name) ? Name : `${Name}@${Node}`))
  const words = [...Keep.map((name) => `--keep ${name}`), ...names]
  const point = undoable[0]?.UndoPoint
  if (point !== undefined) cli.stderr.write(`To undo this: essaim volume restore --point ${point} ${words.join(' ')}\n`)
}
