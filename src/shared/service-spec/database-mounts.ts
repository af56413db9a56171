/**
 * Tells where the volume of a database belongs. Pure.
 *
 * The images of one database differ in this, and a volume at another image's path stays empty or stops the server.
 * Source: their Dockerfiles.
 */
import { repositoryOf } from '../syntax/image-reference.ts'
import { splitSuffixes } from '../syntax/image-name.ts'
import type { DatabaseServer } from './databases.ts'

/** By the end of the repository's name. */
const TARGETS: readonly (readonly [RegExp, string])[] = [
  [/(^|\/)timescaledb-ha$/, '/home/postgres/pgdata'],
  [/(^|\/)linuxserver\/mariadb$/, '/config'],
  // Docker Hardened Images, and their mirrors.
  [/(^dhi\.io\/|\/dhi-)(postgres|pgvector)$/, '/var/lib/postgresql'],
]
/** From this version on, the official image and those built on it have a directory for each version. */
const FIRST_VERSIONED_POSTGRES = 18

/** Returns undefined if the database has no usual directory. */
export function findMountTarget({ database, directories }: DatabaseServer, image: string): string | undefined {
  const [first] = directories
  if (first !== undefined && !database.directories.includes(first)) return first
  const repository = repositoryOf(image)
  const known = TARGETS.find(([pattern]) => pattern.test(repository))?.[1]
  if (known !== undefined) return known
  const bitnami = /(^|\/)bitnami\w*\/(\w+)$/.exec(repository)?.[2]
  if (bitnami !== undefined) return `/bitnami/${bitnami}`
  if (database.kind !== 'postgres') return first
  // Such as `17-3.5`, `0.8.0-pg17` or `latest`.
  const tag = splitSuffixes(image).tag ?? ''
  const version = Number(/pg(\d+)/.exec(tag)?.[1] ?? /^\d+/.exec(tag)?.[0] ?? Infinity)
  return version >= FIRST_VERSIONED_POSTGRES ? '/var/lib/postgresql' : first
}
