/** Starts the helpers that mount the volumes and host directories of a migration, one on each node. */
import { posix } from 'node:path'
import type { Mount } from '../../../shared/api-types/containers.ts'
import { allEnded } from '../calls.ts'
import type { DataItem } from '../model.ts'
import { Helpers } from './helpers.ts'
import type { Shell } from './shell.ts'

/** An item as a helper sees it. */
export interface MountedItem {
  readonly item: DataItem
  readonly shell: Shell
  readonly path: string
}

/** Mounts the originals on Docker's nodes, read-only. The result has the order of `data`. */
export function mountOriginals(helpers: Helpers, data: readonly DataItem[]): Promise<readonly MountedItem[]> {
  return mountAll(data, 'from', (node, items) => {
    const mounts = items.map((item) => toOriginalMount(item, toMountPoint(data, item)))
    return helpers.startOld(node, mounts, needsPrivileges(items))
  })
}

/** Mounts the copies on the new nodes, and creates those that are missing. The result has the order of `data`. */
export async function mountCopies(helpers: Helpers, data: readonly DataItem[]): Promise<readonly MountedItem[]> {
  const copies = await mountAll(data, 'to', (node, items) =>
    helpers.startNew(node, {
      Mounts: items.map((item) => toCopyMount(item, toMountPoint(data, item))),
      CapabilityAdd: needsPrivileges(items) ? ['CAP_SYS_ADMIN'] : [],
    }),
  )
  return copies.map((copy) =>
    copy.item.isFile ? { ...copy, path: `${copy.path}/${posix.basename(copy.item.target)}` } : copy,
  )
}

async function mountAll(
  data: readonly DataItem[],
  side: 'from' | 'to',
  start: (node: string, items: readonly DataItem[]) => Promise<Shell>,
): Promise<readonly MountedItem[]> {
  const starts = [...Map.groupBy(data, (item) => item[side])].map(async ([node, items]) => {
    const shell = await start(node, items)
    return items.map((item) => ({ item, shell, path: toMountPoint(data, item) }))
  })
  const mounted = (await allEnded(starts)).flat()
  return mounted.sort((a, b) => data.indexOf(a.item) - data.indexOf(b.item))
}

const toMountPoint = (data: readonly DataItem[], item: DataItem): string => `/data/${data.indexOf(item)}`
const needsPrivileges = (items: readonly DataItem[]): boolean => items.some(({ isPrivileged }) => isPrivileged)

function toOriginalMount({ kind, source: Source }: DataItem, Target: string): Mount {
  if (kind === 'folder') return { Type: 'bind', Source, Target }
  return { Type: 'volume', Source, Target, VolumeOptions: { NoCopy: true } }
}

function toCopyMount({ kind, target, labels, isFile }: DataItem, Target: string): Mount {
  if (kind === 'volume')
    return { Type: 'volume', Source: target, Target, VolumeOptions: { NoCopy: true, Labels: labels } }
  // A mounted file cannot be replaced, so its directory is mounted.
  const Source = isFile ? posix.dirname(target) : target
  return { Type: 'bind', Source, Target, BindOptions: { CreateMountpoint: true } }
}
