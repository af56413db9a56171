/**
 * Finds the source of a bind mount. If it is inside a directory that a container can write to, that container can
 * replace it with a link. Such a link must not lead out of the directory, nor make a read-only part of it writable.
 */
import { lstatSync, statSync } from 'node:fs'
import { dirname, join, relative } from 'node:path'
import { invalidArgument, permissionDenied } from '../../shared/base/errors.ts'
import { MAX_LINKS, findTarget } from './remote.ts'

interface BindRequest {
  readonly source: string
  /** Directories that containers can write to. */
  readonly writable: readonly string[]
  /** Parts of these directories that are mounted read-only. A link must not make them writable through this mount. */
  readonly readOnly: readonly string[]
}

export interface BindSource {
  readonly kind: 'directory' | 'other' | 'missing'
  /** Path without links. */
  readonly real: string
  /** The links on the way, with the time of their creation in milliseconds since the epoch. */
  readonly links: readonly { readonly path: string; readonly madeMs: number }[]
  /**
   * Set if a container can change where the source's path leads. The caller must then open `path` below `root` without
   * following links.
   */
  readonly part?: { readonly root: string; readonly path: string }
}

export function kindOf(path: string): BindSource['kind'] {
  const found = statSync(path, { throwIfNoEntry: false })
  return found === undefined ? 'missing' : found.isDirectory() ? 'directory' : 'other'
}

/** @throws permission-denied `bind-source-link`; invalid-argument `bad-mount` */
export function findBindSource(request: BindRequest): BindSource {
  const { source, readOnly } = request
  const writable = new Set(request.writable)
  const writableAround = (path: string): readonly string[] =>
    path === '/' ? [] : [...(writable.has(path) ? [path] : []), ...writableAround(dirname(path))]
  const passed: { readonly link: string; readonly directory: string | undefined }[] = []
  const seen = { isExposed: false }
  const step = (here: string, name: string): string => {
    const path = join(here, name)
    const [directory] = writableAround(here)
    if (path === here) return here
    seen.isExposed ||= directory !== undefined
    const target = findTarget(path)
    if (target === undefined) return path
    if (passed.push({ link: path, directory }) > MAX_LINKS)
      throw invalidArgument('bad-mount', `too many links at ${source}`)
    return target.split('/').reduce(step, target.startsWith('/') ? '/' : here)
  }
  let written = '/'
  let real = '/'
  for (const name of source.split('/')) {
    written = join(written, name)
    real = step(real, name)
    if (writable.has(written)) writable.add(real)
  }
  for (const { link, directory } of passed)
    if (directory !== undefined) checkLink({ link, directory, source, real }, readOnly)
  const links = passed.map(({ link }) => ({ path: link, madeMs: creationMs(link) }))
  if (!seen.isExposed) return { kind: kindOf(source), real, links }
  const root = writableAround(real).at(-1) ?? '/'
  return { kind: kindOf(real), real, links, part: { root, path: relative(root, real) } }
}

/** No program can set these times. Some file systems have no time of birth. `chown` renews the time of change. */
function creationMs(link: string): number {
  const { birthtimeMs = 0, ctimeMs = 0 } = lstatSync(link, { throwIfNoEntry: false }) ?? {}
  return birthtimeMs || ctimeMs
}

/** Returns whether a path is the directory or below it. Both must be normalised. */
export const isWithin = (path: string, directory: string): boolean => `${path}/`.startsWith(`${directory}/`)

/**
 * Checks a link that a container may have made in `directory`, on the way from `source` to `real`.
 *
 * @param readOnly parts of directories that no link may give this mount
 * @throws permission-denied `bind-source-link`
 */
export function checkLink(
  { link, directory, source, real }: Readonly<Record<'link' | 'directory' | 'source' | 'real', string>>,
  readOnly: readonly string[],
): void {
  if (isWithin(real, directory) && !readOnly.some((part) => isWithin(part, real) || isWithin(real, part))) return
  throw permissionDenied(
    'bind-source-link',
    `cannot mount ${source}: the link ${link} leads out of what a container can or could write to in ${directory}`,
    { hint: "if you have made that link, mount its target by the target's own path" },
  )
}
