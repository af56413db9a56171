/** The commands `essaim volume history`, `restore` and `point`, and the flag `--purge`, which docker does not have. */
import { describeEntry, FIRST_POINT, type VolumeHistoryEntry } from '../../shared/api-types/volume-history.ts'
import { failedPrecondition, hasClass, invalidArgument, unavailable } from '../../shared/base/errors.ts'
import type { Cli, CommandSpec, GroupSpec, OptionSpec } from '../command.ts'
import { printListing, type Fields } from '../output/listing.ts'
import { humanSize } from '../output/units.ts'
import { LIST_FORMAT } from '../shared-options.ts'
import { formatAge, inSeconds, RESTORE_OPTIONS, restoreVolumes } from '../volume-restore.ts'
import { fromSwarm } from '../swarm-volumes.ts'

export const history: CommandSpec = {
  name: 'history',
  arguments: '[volume]',
  help: 'List the restore points and backups of a volume, or all removed volumes (Essaim only)',
  options: [LIST_FORMAT],
  async run(cli, [volume = ''], options) {
    const { Entries, SilentNodes } = await cli.client().call('GET /volume-history', { query: { volume } })
    const fields: Fields<VolumeHistoryEntry> = {
      ID: ['POINT', ({ ID }) => ID],
      Name: ['VOLUME NAME', ({ Name }) => Name],
      Time: ['TIME', ({ Time }) => inSeconds(Time)],
      Age: ['AGE', ({ Time }) => formatAge(Time, cli.now())],
      Kind: ['KIND', describeEntry],
      Release: ['DATA OF RELEASE', ({ Release }) => (Release === 0 ? '' : String(Release))],
      Node: ['NODE', ({ Node }) => Node],
      Size: ['SIZE', ({ Size }) => (Size < 0 ? 'N/A' : humanSize(Size, 3))],
    }
    const columns = `{{.ID}}\t{{.Time}}\t{{.Age}}\t${volume === '' ? '{{.Name}}' : '{{.Kind}}'}\t{{.Release}}\t{{.Node}}\t{{.Size}}`
    const isEmpty = volume !== '' && Entries.length + SilentNodes.length === 0
    if (isEmpty && options['format'] === undefined)
      cli.stderr.write(`Volume ${volume} has no restore point and no backup; ${FIRST_POINT}.\n`)
    const status = printListing(cli, options, Entries, { fields, columns, quiet: ({ ID }) => ID })
    if (SilentNodes.length === 0) return status
    // Otherwise, a script could take an older entry for the newest.
    const reason = `the restore points on ${SilentNodes.join(', ')} could not be read`
    throw unavailable('history-incomplete', `the list is incomplete: ${reason}; try again, or see "essaim status"`)
  },
}

export const restore: CommandSpec = {
  name: 'restore',
  arguments: '<volume...>',
  help: 'Restore volumes from restore points or backups, or bring removed ones back (Essaim only)',
  options: [
    {
      flags: '--at <time>',
      help: 'Use the newest data up to this time (10:52, 2027-01-31T03:00:00Z, or 10m for "ago")',
    },
    {
      flags: '--point <id>',
      list: true,
      help: 'Use this entry of "essaim volume history"; one for each volume, or one for all',
    },
    ...RESTORE_OPTIONS,
  ],
  run: (cli, volumes, options) =>
    restoreVolumes(cli, { Volumes: volumes, Points: options['point'] as string[] | undefined }, options),
}

const createPoint: CommandSpec = {
  name: 'create',
  arguments: '[volume...]',
  help: 'Make a restore point that stays until you delete it',
  options: [{ flags: '--stack <name>', help: 'Take all volumes of this stack' }],
  async run(cli, volumes, options) {
    const body = { Volumes: volumes, Stack: options['stack'] as string | undefined }
    const { ID, Volumes } = await cli.client().call('POST /volume-history/points', { body, signal: cli.signal })
    cli.stdout.write(`${ID}\n`)
    cli.stderr.write(`To return to it: essaim volume restore --point ${ID} ${Volumes.join(' ')}\n`)
    return 0
  },
}

const removePoint: CommandSpec = {
  name: 'rm',
  aliases: ['remove'],
  arguments: '<point>',
  help: 'Delete a restore point that "create" has made',
  async run(cli, [id = '']) {
    if (id === '') throw invalidArgument('bad-point', 'the id of the point must not be empty')
    await cli.client().call('DELETE /volume-history/points/{id}', { params: { id } })
    cli.stdout.write(`${id}\n`)
    return 0
  },
}

export const point: GroupSpec = {
  name: 'point',
  help: 'Make and delete restore points by hand (Essaim only)',
  commands: [createPoint, removePoint],
}

export const PURGE: OptionSpec = {
  flags: '--purge',
  help: "Delete a service's data and its restore points immediately, instead of after seven days (Essaim only)",
}

/** Deletes the retained data of a removed volume. Returns its size in bytes; undefined if nothing was kept. */
export async function purgeVolume(cli: Cli, volume: string, query = { local: false }): Promise<number | undefined> {
  const purged = await cli.client().call('DELETE /volume-history/{volume}', { params: { volume }, query })
  if (purged.length === 0) return undefined
  return purged.reduce((sum, { Kind, Size }) => sum + (Kind === 'removed' ? Math.max(0, Size) : 0), 0)
}

/**
 * Purges a volume that was removed just now, and no earlier one of its name. Returns as `purgeVolume`.
 *
 * @param earlier the result of `listRemoved` before the removal
 */
export async function purgeJustRemoved(
  cli: Cli,
  volume: string,
  earlier: readonly VolumeHistoryEntry[],
  query = { local: false },
): Promise<number | undefined> {
  const namesakes = listNamed(earlier, volume).map(({ ID }) => ID)
  if (namesakes.length === 0) return await purgeVolume(cli, volume, query)
  const added = listNamed(await listRemoved(cli), volume).find(({ ID }) => !namesakes.includes(ID))
  return added && (await purgeVolume(cli, added.ID, query))
}

const listNamed = (entries: readonly VolumeHistoryEntry[], volume: string): readonly VolumeHistoryEntry[] =>
  entries.filter(({ Name, Node }) => volume === Name || volume === `${Name}@${Node}`)

/**
 * Removes a volume, and purges it. It may also have been removed earlier.
 * @throws failed-precondition `point-ambiguous`
 */
export async function purgeAfter(cli: Cli, volume: string, remove: () => Promise<void>): Promise<void> {
  const earlier = await listRemoved(cli)
  try {
    await remove()
  } catch (error) {
    if (hasClass(error, 'not-found') && (await purgeVolume(cli, volume)) !== undefined) return
    throw error
  }
  const purgedBytes = await purgeJustRemoved(cli, volume, earlier)
  const [kept] = listNamed(earlier, volume)
  if (purgedBytes !== undefined || kept === undefined) return
  const fix = `"essaim volume rm --purge ${kept.ID}" deletes it`
  throw failedPrecondition('point-ambiguous', `the data of an earlier volume ${volume} is still kept; ${fix}`)
}

/** Returns the removed volumes that still take space. Docker keeps none, and lacks the route. */
export async function listRemoved(cli: Cli): Promise<readonly VolumeHistoryEntry[]> {
  const removed = await fromSwarm(() => cli.client().call('GET /volume-history', { query: { volume: '' } }))
  return removed?.Entries ?? []
}
