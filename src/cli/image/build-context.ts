/** Packs the build context while it is sent. Follows docker/cli, cli/command/image/build/context.go. */
import { randomBytes } from 'node:crypto'
import { existsSync, lstatSync, readdirSync, readFileSync, realpathSync, statSync } from 'node:fs'
import { basename, dirname, isAbsolute, join, relative, resolve, sep } from 'node:path'
import { Readable } from 'node:stream'
import { buffer } from 'node:stream/consumers'
import { IgnoreRules } from '../../shared/api-types/dockerignore.ts'
import { invalidArgument } from '../../shared/base/errors.ts'
import { readBytesIfPresent } from '../../shared/base/read-state.ts'
import { decodeText } from '../../shared/base/text.ts'
import { packTar, type PackedFile } from '../tar.ts'

export interface PackedContext {
  readonly archive: Readable
  /** Path of the Dockerfile in the context. */
  readonly dockerfile: string
  /** The parameter `contexts` of `POST /build`, as JSON. */
  readonly contexts?: string
}

interface ListedContext {
  readonly files: Iterable<PackedFile>
  readonly dockerfile: string
}

/** Returns whether a context is for the engine to fetch. */
export const isAddress = (path: string): boolean =>
  !existsSync(path) && /^(?:[a-z-]+:\/\/|git@|github\.com\/)/.test(path)

const unable = (why: string): Error => invalidArgument('build-context', `unable to prepare context: ${why}`)

/**
 * Returns the context of a local directory.
 *
 * @param file value of `-f`: a path relative to the working directory, or `-`
 * @param named values of `--build-context`
 * @throws invalid-argument `build-context`
 */
export async function contextOfDirectory(
  path: string,
  file: string | undefined,
  stdin: Readable,
  named: readonly string[] = [],
): Promise<PackedContext> {
  const { files, dockerfile } = await listMain(findDirectory(path), file, stdin)
  if (named.length === 0) return { archive: packTar(files), dockerfile }
  // An engine without named contexts finds no Dockerfile in this archive, so it cannot build a wrong image.
  const directories = new Map([['context', files]])
  const contexts = new Map<string, string>()
  for (const [index, entry] of named.entries()) {
    const [name = '', source = ''] = entry.split(/=(.*)/s)
    if (name === '' || source === '') throw unable(`--build-context must be NAME=SOURCE, not ${JSON.stringify(entry)}`)
    contexts.set(name, isAddress(source) ? source : `./${index}`)
    if (!isAddress(source)) directories.set(String(index), listContext(findDirectory(source), []))
  }
  return {
    archive: packTar(inDirectories(directories)),
    dockerfile,
    contexts: JSON.stringify(Object.fromEntries(contexts)),
  }
}

function* inDirectories(directories: ReadonlyMap<string, Iterable<PackedFile>>): Generator<PackedFile> {
  for (const [name, files] of directories) {
    yield { name, mode: 0o755 }
    for (const file of files) yield { ...file, name: `${name}/${file.name}` }
  }
}

function findDirectory(path: string): string {
  const stats = statSync(path, { throwIfNoEntry: false })
  if (stats === undefined) throw unable(`path ${JSON.stringify(path)} not found`)
  if (!stats.isDirectory()) throw unable(`context must be a directory: ${resolve(path)}`)
  return realpathSync(path)
}

async function listMain(directory: string, file: string | undefined, stdin: Readable): Promise<ListedContext> {
  if (file === '-') return withExtra(directory, await buffer(stdin))
  const found = dockerfileIn(directory, file)
  const ownIgnored = readBytesIfPresent(`${resolve(directory, found)}.dockerignore`)
  // On Windows, there is no relative path to another drive.
  if (found.startsWith('..') || isAbsolute(found))
    return withExtra(directory, readFileSync(resolve(directory, found)), ownIgnored)
  const dockerfile = found.replaceAll(sep, '/')
  const forEngine = ['.dockerignore', dockerfile, `${dockerfile}.dockerignore`]
  return { files: listContext(directory, forEngine, ownIgnored), dockerfile }
}

/** Returns the Dockerfile's path relative to the context. */
function dockerfileIn(directory: string, file: string | undefined): string {
  const usual = ['Dockerfile', 'dockerfile'].map((name) => join(directory, name))
  const path = file === undefined ? (usual.find((name) => existsSync(name)) ?? usual[0] ?? '') : resolve(file)
  if (!existsSync(path))
    throw unable(`unable to evaluate symlinks in Dockerfile path: lstat ${path}: no such file or directory`)
  return relative(directory, join(realpathSync(dirname(path)), basename(path)))
}

/** Adds a Dockerfile from outside the context, under a random name. */
function withExtra(directory: string, text: Buffer, ownIgnored?: Buffer): ListedContext {
  const name = `.dockerfile.${randomBytes(10).toString('hex')}`
  const files = [...listContext(directory, ['.dockerignore'], ownIgnored), { name, content: text, mode: 0o644 }]
  if (ownIgnored !== undefined) files.push({ name: `${name}.dockerignore`, content: ownIgnored, mode: 0o644 })
  return { files, dockerfile: name }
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

/** @param always paths that are sent although they are ignored */
function listContext(
  directory: string,
  always: readonly string[],
  ignored = readBytesIfPresent(join(directory, '.dockerignore')),
): Iterable<PackedFile> {
  return listNames(directory, new IgnoreRules(ignored ? decodeText(ignored) : ''), new Set(always))
}

/** Yields the files to pack. A directory comes before its content. */
function* listNames(
  directory: string,
  rules: IgnoreRules,
  always: ReadonlySet<string>,
  below = '',
): Generator<PackedFile> {
  for (const name of readdirSync(join(directory, below)).sort()) {
    const path = below === '' ? name : `${below}/${name}`
    const stats = lstatSync(join(directory, path), { throwIfNoEntry: false })
    if (stats === undefined || stats.isSocket()) continue
    const isKept = always.has(path) || !rules.excludes(path)
    const self = { name: path, path: join(directory, path) }
    if (isKept) yield self
    const holdsDockerfile = [...always].some((each) => each.startsWith(`${path}/`))
    if (!stats.isDirectory() || !(isKept || holdsDockerfile || rules.mayKeepBelow(path))) continue
    const content = listNames(directory, rules, always, path)
    yield* isKept ? content : withParent(self, content)
  }
}

/** Yields an ignored directory only if it has content. It then keeps its mode. */
function* withParent(directory: PackedFile, content: Generator<PackedFile>): Generator<PackedFile> {
  const first = content.next()
  if (first.done === true) return
  yield* [directory, first.value]
  yield* content
}
