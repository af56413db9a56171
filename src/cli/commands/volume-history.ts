/** The commands `essaim volume history` and `essaim volume restore`, and the flag `--purge`, which docker does not have. */
import { describeEntry, type VolumeHistoryEntry } from '../../shared/api-types/volume-history.ts'
import { hasClass } from '../../shared/base/errors.ts'
import type { Cli, CommandSpec, OptionSpec } from '../command.ts'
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
      Release: ['RELEASE', ({ Release }) => (Release === 0 ? '' : String(Release))],
      Node: ['NODE', ({ Node }) => Node],
      Size: ['SIZE', ({ Size }) => (Size < 0 ? 'N/A' : humanSize(Size, 3))],
    }
    const columns = `{{.ID}}\t{{.Time}}\t{{.Age}}\t${volume === '' ? '{{.Name}}' : '{{.Kind}}'}\t{{.Release}}\t{{.Node}}\t{{.Size}}`
    for (const node of SilentNodes)
      cli.stderr.write(`WARNING: node ${node} does not answer, so its restore points are not listed\n`)
    return printListing(cli, options, Entries, { fields, columns, quiet: ({ ID }) => ID })
  },
}

export const restore: CommandSpec = {
  name: 'restore',
  arguments: '<volume...>',
  help: 'Restore volumes from restore points or backups, or bring removed ones back (Essaim only)',
  options: [
    { flags: '--at <time>', help: 'Use the newest data up to this time (2027-01-31T03:00:00Z, or 10m for "ago")' },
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

export const PURGE: OptionSpec = {
  flags: '--purge',
  help: "Delete a service's data and its restore points at once, instead of after seven days (Essaim only)",
}

/** Deletes what is kept of a removed volume. Returns its size in bytes; undefined if nothing was kept. */
export async function purgeVolume(cli: Cli, volume: string, query = { local: false }): Promise<number | undefined> {
  const purged = await cli.client().call('DELETE /volume-history/{volume}', { params: { volume }, query })
  if (purged.length === 0) return undefined
  return purged.reduce((sum, { Kind, Size }) => sum + (Kind === 'removed' ? Math.max(0, Size) : 0), 0)
}

/** Purges a volume once it is removed. It may also have been removed earlier. */
export async function purgeAfter(cli: Cli, volume: string, removal: Promise<void>): Promise<void> {
  try {
    await removal
  } catch (error) {
    if (hasClass(error, 'not-found') && (await purgeVolume(cli, volume)) !== undefined) return
    throw error
  }
  await purgeVolume(cli, volume)
}

/** Returns the ids of the removed volumes that still take space. The previous release keeps none, and lacks the route. */
export async function listRemovedIds(cli: Cli): Promise<readonly string[]> {
  const removed = await fromSwarm(() => cli.client().call('GET /volume-history', { query: { volume: '' } }))
  return removed?.Entries.map(({ VolumeID }) => VolumeID) ?? []
}
