/**
 * Packs the build context with the local tar program while it is sent. Follows docker/cli,
 * cli/command/image/build/context.go.
 */
import { spawn } from 'node:child_process'
import {
  existsSync,
  lstatSync,
  mkdtempSync,
  readFileSync,
  realpathSync,
  rmSync,
  statSync,
  writeFileSync,
} from 'node:fs'
import { readdir } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { basename, dirname, join, relative, resolve } from 'node:path'
import { PassThrough, Readable } from 'node:stream'
import { randomBytes } from 'node:crypto'
import { failedPrecondition, invalidArgument } from '../../base/errors.ts'
import { IgnoreRules } from '../../api-types/dockerignore.ts'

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
  if (file === '-') return withExtra(folder, await readText(stdin))
  const found = dockerfileIn(folder, file)
  if (found.startsWith('..')) return withExtra(folder, readFileSync(join(folder, found)))
  return { archive: packed(folder, found), dockerfile: found }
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
  const extraFolder = mkdtempSync(join(tmpdir(), 'essaim-build-'))
  writeFileSync(join(extraFolder, name), text)
  const archive = packed(folder, name, extraFolder)
  archive.once('close', () => rmSync(extraFolder, { recursive: true, force: true }))
  return { archive, dockerfile: name }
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
  const extraFolder = mkdtempSync(join(tmpdir(), 'essaim-build-'))
  writeFileSync(join(extraFolder, 'Dockerfile'), Buffer.concat(parts))
  const archive = packed(extraFolder, 'Dockerfile')
  archive.once('close', () => rmSync(extraFolder, { recursive: true, force: true }))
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

async function readText(stdin: Readable): Promise<Buffer> {
  const chunks: Buffer[] = []
  for await (const chunk of stdin as AsyncIterable<Buffer>) chunks.push(chunk)
  return Buffer.concat(chunks)
}

/**
 * Packs a folder.
 *
 * @param extraFolder folder of the Dockerfile, if it is not in the context
 */
function packed(folder: string, dockerfile: string, extraFolder?: string): Readable {
  const ignored = join(folder, '.dockerignore')
  const rules = new IgnoreRules(existsSync(ignored) ? readFileSync(ignored, 'utf8') : '')
  const own = [
    '-c',
    '-f',
    '-',
    '-b',
    '1',
    '--format=gnu',
    '--no-recursion',
    '--numeric-owner',
    '--owner=:0',
    '--group=:0',
    '-C',
    folder,
    '--null',
    '--verbatim-files-from',
    '-T',
    '-',
  ]
  const names = listNames(folder, rules, new Set(['.dockerignore', dockerfile]))
  return tarArchive([...own, ...(extraFolder === undefined ? [] : ['-C', extraFolder, dockerfile])], names)
}

/** Runs tar and returns its output. The stream fails if tar does. */
export function tarArchive(args: readonly string[], input: AsyncIterable<string> | readonly string[]): Readable {
  const tar = spawn('tar', args, { stdio: ['pipe', 'pipe', 'pipe'] })
  const archive = new PassThrough()
  let errorText = ''
  tar.stderr.setEncoding('utf8').on('data', (text: string) => (errorText += text))
  tar.stdin.on('error', () => undefined)
  Readable.from(input)
    .on('error', (error) => archive.destroy(error))
    .pipe(tar.stdin)
  tar.stdout.pipe(archive, { end: false })
  tar.once('error', (error) => archive.destroy(error))
  tar.once('close', (status) => {
    if (status === 0) archive.end()
    else archive.destroy(failedPrecondition('tar', `error checking context: ${errorText.trim()}`))
  })
  archive.once('close', () => tar.kill())
  return archive
}

/** Yields the paths to pack, each followed by a zero byte. A folder comes before its content. */
async function* listNames(
  folder: string,
  rules: IgnoreRules,
  always: ReadonlySet<string>,
  below = '',
): AsyncGenerator<string> {
  for (const name of (await readdir(join(folder, below))).sort()) {
    const path = below === '' ? name : `${below}/${name}`
    const stats = lstatSync(join(folder, path), { throwIfNoEntry: false })
    if (stats === undefined || stats.isSocket()) continue
    const isKept = always.has(path) || !rules.excludes(path)
    if (isKept) yield `${path}\0`
    const holdsDockerfile = [...always].some((each) => each.startsWith(`${path}/`))
    if (stats.isDirectory() && (isKept || holdsDockerfile || rules.mayKeepBelow(path)))
      yield* listNames(folder, rules, always, path)
  }
}
