/**
 * Finds the source of a bind mount. If it is inside a folder that a container can write to, that container can replace
 * it with a link. Such a link must not lead out of the folder, nor make a read-only part of it writable.
 */
import { statSync } from 'node:fs'
import { dirname, join, relative } from 'node:path'
import { invalidArgument, permissionDenied } from '../../base/errors.ts'
import { MAX_LINKS, targetOf } from './remote.ts'

interface BindRequest {
  readonly source: string
  /** Folders that containers can write to. */
  readonly writable: readonly string[]
  /** Parts of these folders that no link may give this mount. */
  readonly readOnly: readonly string[]
}

export interface BindSource {
  readonly kind: 'folder' | 'other' | 'missing'
  /** Path without links. */
  readonly real: string
  /** Set if a container can change where the source's path leads. Open `path` below `root`, and follow no link. */
  readonly part?: { readonly root: string; readonly path: string }
}

export function kindOf(path: string): BindSource['kind'] {
  const found = statSync(path, { throwIfNoEntry: false })
  return found === undefined ? 'missing' : found.isDirectory() ? 'folder' : 'other'
}

/** @throws permission-denied `bind-source-link`; invalid-argument `bad-mount` */
export function findBindSource(request: BindRequest): BindSource {
  const { source, readOnly } = request
  const writable = new Set(request.writable)
  const writableAround = (path: string): readonly string[] =>
    path === '/' ? [] : [...(writable.has(path) ? [path] : []), ...writableAround(dirname(path))]
  const passed: { readonly link: string; readonly folder: string | undefined }[] = []
  const seen = { isExposed: false }
  const step = (here: string, name: string): string => {
    const [path, [folder]] = [join(here, name), writableAround(here)]
    if (path === here) return here
    seen.isExposed ||= folder !== undefined
    const target = targetOf(path)
    if (target === undefined) return path
    if (passed.push({ link: path, folder }) > MAX_LINKS)
      throw invalidArgument('bad-mount', `too many links at ${source}`)
    return target.split('/').reduce(step, target.startsWith('/') ? '/' : here)
  }
  let [written, real] = ['/', '/']
  for (const name of source.split('/')) {
    written = join(written, name)
    real = step(real, name)
    if (writable.has(written)) writable.add(real)
  }
  const isKept = readOnly.some((part) => isWithin(part, real) || isWithin(real, part))
  for (const { link, folder } of passed)
    if (folder !== undefined && (isKept || !isWithin(real, folder))) throw leadsOut(source, link, folder)
  if (!seen.isExposed) return { kind: kindOf(source), real }
  const root = writableAround(real).at(-1) ?? '/'
  return { kind: kindOf(real), real, part: { root, path: relative(root, real) } }
}

const isWithin = (path: string, folder: string): boolean => `${path}/`.startsWith(`${folder}/`)

function leadsOut(source: string, link: string, folder: string): Error {
  return permissionDenied(
    'bind-source-link',
    `cannot mount ${source}: the link ${link} leads out of what a container can write to in ${folder}`,
    { hint: "if you have made that link, mount its target by the target's own path" },
  )
}
