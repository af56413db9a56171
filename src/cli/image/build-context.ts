/** Packs the build context while it is sent. Follows docker/cli, cli/command/image/build/context.go. */
import { randomBytes } from 'node:crypto'
import { existsSync, lstatSync, readdirSync, readFileSync, realpathSync, statSync } from 'node:fs'
import { basename, dirname, isAbsolute, join, relative, resolve, sep } from 'node:path'
import { Readable } from 'node:stream'
import { buffer } from 'node:stream/consumers'
import { IgnoreRules } from '../../shared/api-types/dockerignore.ts'
import { invalidArgument } from '../../shared/base/errors.ts'
import { packTar, type PackedFile } from '../tar.ts'

export interface PackedContext {
  readonly archive: Readable
  /** Path of the Dockerfile in the context. */
  readonly dockerfile: string
}

const unable = (why: string): Error => invalidArgument('build-context', `unable to prepare context: ${why}`)

/**
 * Returns the context of a local folder.
 *
 * @param file value of `-f`: a path relative to the working directory, or `-`
 * @throws invalid-argument `build-context`
 */
export async function contextOfFolder(path: string, file: string | undefined, stdin: Readable): Promise<PackedContext> {
  const stats = statSync(path, { throwIfNoEntry: false })
  if (stats === undefined) throw unable(`path ${JSON.stringify(path)} not found`)
  if (!stats.isDirectory()) throw unable(`context must be a directory: ${resolve(path)}`)
  const folder = realpathSync(path)
  if (file === '-') return withExtra(folder, await buffer(stdin))
  const found = dockerfileIn(folder, file)
  // On Windows, there is no relative path to another drive.
  if (found.startsWith('..') || isAbsolute(found)) return withExtra(folder, readFileSync(resolve(folder, found)))
  const dockerfile = found.replaceAll(sep, '/')
  return { archive: packTar(listContext(folder, dockerfile)), dockerfile }
}

/** Returns the Dockerfile's path relative to the context. */
function dockerfileIn(folder: string, file: string | undefined): string {
  const usual = ['Dockerfile', 'dockerfile'].map((name) => join(folder, name))
  const path = file === undefined ? (usual.find((name) => existsSync(name)) ?? usual[0] ?? '') : resolve(file)
  if (!existsSync(path))
    throw unable(`unable to evaluate symlinks in Dockerfile path: lstat ${path}: no such file or directory`)
  return relative(folder, join(realpathSync(dirname(path)), basename(path)))
}

/** Adds a Dockerfile from outside the context, under a random name. */
function withExtra(folder: string, text: Buffer): PackedContext {
  const name = `.dockerfile.${randomBytes(10).toString('hex')}`
  return { archive: packTar([...listContext(folder, name), { name, content: text, mode: 0o644 }]), dockerfile: name }
}

/** Returns the context from standard input, which is an archive or just a Dockerfile. */
export async function contextOfInput(stdin: Readable, file: string | undefined): Promise<PackedContext> {
  const chunks = stdin[Symbol.asyncIterator]() as AsyncIterator<Buffer>
  let head: Buffer = Buffer.alloc(0)
  while (head.length < 512) {
    const next = await chunks.next()
    if (next.done === true) break
    head = Buffer.concat([head, next.value])
  }
  const rest = { [Symbol.asyncIterator]: () => chunks }
  if (isArchive(head))
    return { archive: Readable.from(joined(head, rest), { objectMode: false }), dockerfile: file ?? 'Dockerfile' }
  const parts = [head]
  for await (const chunk of rest) parts.push(chunk)
  const archive = packTar([{ name: 'Dockerfile', content: Buffer.concat(parts), mode: 0o644 }])
  return { archive, dockerfile: 'Dockerfile' }
}

async function* joined(head: Buffer, rest: AsyncIterable<Buffer>): AsyncGenerator<Buffer> {
  yield head
  yield* rest
}

/** Returns whether data is a tar archive, or compressed with gzip, bzip2, xz or zstd. */
function isArchive(head: Buffer): boolean {
  if (head.length >= 262 && head.toString('latin1', 257, 262) === 'ustar') return true
  return ['1f8b08', '425a68', 'fd377a585a00', '28b52ffd'].some((magic) => head.toString('hex', 0, 6).startsWith(magic))
}

function listContext(folder: string, dockerfile: string): Iterable<PackedFile> {
  const ignored = join(folder, '.dockerignore')
  const rules = new IgnoreRules(existsSync(ignored) ? readFileSync(ignored, 'utf8') : '')
  return listNames(folder, rules, new Set(['.dockerignore', dockerfile]))
}

/** Yields the files to pack. A folder comes before its content. */
function* listNames(
  folder: string,
  rules: IgnoreRules,
  always: ReadonlySet<string>,
  below = '',
): Generator<PackedFile> {
  for (const name of readdirSync(join(folder, below)).sort()) {
    const path = below === '' ? name : `${below}/${name}`
    const stats = lstatSync(join(folder, path), { throwIfNoEntry: false })
    if (stats === undefined || stats.isSocket()) continue
    const isKept = always.has(path) || !rules.excludes(path)
    if (isKept) yield { name: path, path: join(folder, path) }
    const holdsDockerfile = [...always].some((each) => each.startsWith(`${path}/`))
    if (stats.isDirectory() && (isKept || holdsDockerfile || rules.mayKeepBelow(path)))
      yield* listNames(folder, rules, always, path)
  }
}
