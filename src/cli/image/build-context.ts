/** Packs the build context while it is sent. Follows docker/cli, cli/command/image/build/context.go. */
import { randomBytes } from 'node:crypto'
import { existsSync, lstatSync, readdirSync, readFileSync, realpathSync, statSync } from 'node:fs'
import { basename, dirname, isAbsolute, join, relative, resolve, sep } from 'node:path'
import { Readable } from 'node:stream'
import { buffer } from 'node:stream/consumers'
import { IgnoreRules } from '../../shared/api-types/dockerignore.ts'
import { invalidArgument } from '../../shared/base/errors.ts'
import { readBytesIfPresent } from '../../shared/base/read-state.ts'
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
 * Returns the context of a local folder.
 *
 * @param file value of `-f`: a path relative to the working directory, or `-`
 * @param named values of `--build-context`
 * @throws invalid-argument `build-context`
 */
export async function contextOfFolder(
  path: string,
  file: string | undefined,
  stdin: Readable,
  named: readonly string[] = [],
): Promise<PackedContext> {
  const { files, dockerfile } = await listMain(findFolder(path), file, stdin)
  if (named.length === 0) return { archive: packTar(files), dockerfile }
  // An engine without named contexts finds no Dockerfile in this archive, so it cannot build a wrong image.
  const folders = new Map([['context', files]])
  const contexts = new Map<string, string>()
  for (const [index, entry] of named.entries()) {
    const [name = '', source = ''] = entry.split(/=(.*)/s)
    if (name === '' || source === '') throw unable(`--build-context must be NAME=SOURCE, not ${JSON.stringify(entry)}`)
    contexts.set(name, isAddress(source) ? source : `./${index}`)
    if (!isAddress(source)) folders.set(String(index), listContext(findFolder(source), []))
  }
  return { archive: packTar(inFolders(folders)), dockerfile, contexts: JSON.stringify(Object.fromEntries(contexts)) }
}

function* inFolders(folders: ReadonlyMap<string, Iterable<PackedFile>>): Generator<PackedFile> {
  for (const [name, files] of folders) {
    yield { name, mode: 0o755 }
    for (const file of files) yield { ...file, name: `${name}/${file.name}` }
  }
}

function findFolder(path: string): string {
  const stats = statSync(path, { throwIfNoEntry: false })
  if (stats === undefined) throw unable(`path ${JSON.stringify(path)} not found`)
  if (!stats.isDirectory()) throw unable(`context must be a directory: ${resolve(path)}`)
  return realpathSync(path)
}

async function listMain(folder: string, file: string | undefined, stdin: Readable): Promise<ListedContext> {
  if (file === '-') return withExtra(folder, await buffer(stdin))
  const found = dockerfileIn(folder, file)
  const ownIgnored = readBytesIfPresent(`${resolve(folder, found)}.dockerignore`)
  // On Windows, there is no relative path to another drive.
  if (found.startsWith('..') || isAbsolute(found))
    return withExtra(folder, readFileSync(resolve(folder, found)), ownIgnored)
  const dockerfile = found.replaceAll(sep, '/')
  const forEngine = ['.dockerignore', dockerfile, `${dockerfile}.dockerignore`]
  return { files: listContext(folder, forEngine, ownIgnored), dockerfile }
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
function withExtra(folder: string, text: Buffer, ownIgnored?: Buffer): ListedContext {
  const name = `.dockerfile.${randomBytes(10).toString('hex')}`
  const files = [...listContext(folder, ['.dockerignore'], ownIgnored), { name, content: text, mode: 0o644 }]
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
  folder: string,
  always: readonly string[],
  ignored = readBytesIfPresent(join(folder, '.dockerignore')),
): Iterable<PackedFile> {
  return listNames(folder, new IgnoreRules(ignored?.toString() ?? ''), new Set(always))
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
    const self = { name: path, path: join(folder, path) }
    if (isKept) yield self
    const holdsDockerfile = [...always].some((each) => each.startsWith(`${path}/`))
    if (!stats.isDirectory() || !(isKept || holdsDockerfile || rules.mayKeepBelow(path))) continue
    const content = listNames(folder, rules, always, path)
    yield* isKept ? content : withParent(self, content)
  }
}

/** Yields an ignored folder only if it has content. It then keeps its mode. */
function* withParent(folder: PackedFile, content: Generator<PackedFile>): Generator<PackedFile> {
  const first = content.next()
  if (first.done === true) return
  yield* [folder, first.value]
  yield* content
}
