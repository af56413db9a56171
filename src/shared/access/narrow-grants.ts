/** The grants that can be restricted: a volume to reading (`media:ro`), and ports to one address (`127.0.0.1:5432`). */
import type { Mount, PortConfig, StoredUser } from '../../../proto/gen/objects.ts'
import { grantsOf } from './users.ts'

/** The node writes the files of a seed into the volume, even if the task's mount is read-only. */
export const onlyReads = ({ readOnly, volume }: Mount): boolean => readOnly && volume?.seed === undefined

/** Returns the access to a volume that the stack was granted, or undefined if it has no such grant. */
export function findVolumeAccess(account: StoredUser, name: string): 'write' | 'read' | undefined {
  // Otherwise the grant `media:ro` would allow writing to a volume of exactly that name.
  if (name.includes(':')) return undefined
  const granted = grantsOf(account, 'Volumes')
  if (granted.includes(name)) return 'write'
  return granted.includes(`${name}:ro`) ? 'read' : undefined
}

export function isGrantedVolume(account: StoredUser, mount: Mount): boolean {
  const access = findVolumeAccess(account, mount.source)
  return access === 'write' || (access === 'read' && onlyReads(mount))
}

/** Returns the narrowest grant that allows the mount of a volume. */
export const toVolumeGrant = (mount: Mount): string => (onlyReads(mount) ? `${mount.source}:ro` : mount.source)

/** Returns the narrowest grant that allows a published port. */
export const toPortGrant = ({ hostAddress, publishedPort }: PortConfig): string =>
  hostAddress ? `${hostAddress}:${publishedPort}` : String(publishedPort)

interface PortGrant {
  /** An IPv4 address or subnet, or '' for all addresses. */
  readonly address: string
  readonly first: number
  readonly last: number
}

/** @param value a valid grant, such as `8080`, `9000-9010` or `127.0.0.1:5432` */
export function parsePortGrant(value: string): PortGrant {
  const [range = '', address = ''] = value.split(':').reverse()
  const [first = 0, last = first] = range.split('-').map(Number)
  return { address, first, last }
}

export function coversPort({ address, first, last }: PortGrant, { hostAddress, publishedPort }: PortConfig): boolean {
  return publishedPort >= first && publishedPort <= last && (address === '' || address === hostAddress)
}
