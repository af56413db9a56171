/** Collects all sources of one COPY or ADD: files, web addresses, repositories and here-documents. */
import { createHash } from 'node:crypto'
import { createReadStream } from 'node:fs'
import { mkdtemp, writeFile } from 'node:fs/promises'
import { basename, join } from 'node:path'
import type { Readable } from 'node:stream'
import { invalidArgument } from '../../shared/base/errors.ts'
import type { CopyAction } from '../../runtime/dockerfile/index.ts'
import type { LoopbackAccess } from '../../runtime/registry/index.ts'
import { saveTo } from './context.ts'
import { findSource, findSources, type CopySource, type SourceOptions } from './files.ts'
import { cloneRepository, isRepository } from './git.ts'

export interface Gathered {
  readonly source: CopySource
  readonly downloaded: boolean
}

export interface GatherOptions extends SourceOptions {
  readonly treeOf: (from: string) => Promise<string>
  readonly scratch: string
  readonly openUrl: (url: string, signal: AbortSignal, loopback: LoopbackAccess) => Promise<Readable>
  readonly loopback: LoopbackAccess
}

/** @throws invalid-argument `no-such-source`, `no-file-name`, `wrong-digest`, `bad-context` */
export async function gatherSources(
  action: CopyAction,
  expand: (word: string) => string,
  options: GatherOptions,
): Promise<readonly Gathered[]> {
  const words = action.sources.map(expand)
  const isRemote = (word: string): boolean => action.is === 'ADD' && (/^https?:\/\//.test(word) || isRepository(word))
  const local = words.filter((word) => !isRemote(word))
  const gathered: Gathered[] = []
  for (const word of words.filter(isRemote))
    gathered.push({ source: await fetched(word, action, options), downloaded: true })
  if (action.documents.length > 0) gathered.push(...(await documents(action, expand, options)))
  if (local.length > 0)
    for (const source of await findSources(await options.treeOf(action.from), local, options))
      gathered.push({ source, downloaded: false })
  return gathered
}

async function fetched(url: string, action: CopyAction, options: GatherOptions): Promise<CopySource> {
  const { scratch, signal, loopback } = options
  const folder = await mkdtemp(join(scratch, 'remote-'))
  if (isRepository(url)) return await findSource(await cloneRepository(url, folder, signal, loopback), '/', options)
  const name = fileNameOf(url)
  if (name === undefined && action.destination.endsWith('/'))
    throw invalidArgument('no-file-name', `cannot determine filename from url: ${url}`)
  const file = join(folder, name ?? 'download')
  await saveTo(await options.openUrl(url, signal, loopback), file, signal)
  if (action.checksum !== '') await checkDigest(file, url, action.checksum)
  return await findSource(folder, basename(file), { ...options, parents: false })
}

/** Returns the last part of an address's path, or undefined if it cannot be a file name. */
function fileNameOf(url: string): string | undefined {
  const path = URL.parse(url)?.pathname ?? ''
  try {
    const name = basename(decodeURIComponent(path))
    return ['', '.', '..'].includes(name) || name.includes('\0') ? undefined : name
  } catch {
    // An invalid escape sequence is kept as it is.
    return basename(path)
  }
}

async function checkDigest(file: string, url: string, wanted: string): Promise<void> {
  const hash = createHash('sha256')
  for await (const chunk of createReadStream(file) as AsyncIterable<Buffer>) hash.update(chunk)
  const found = `sha256:${hash.digest('hex')}`
  if (found !== wanted)
    throw invalidArgument('wrong-digest', `digest mismatch for ${url}: ${found}, expected: ${wanted}`)
}

async function documents(
  action: CopyAction,
  expand: (word: string) => string,
  options: GatherOptions,
): Promise<readonly Gathered[]> {
  const folder = await mkdtemp(join(options.scratch, 'documents-'))
  for (const { name, content, expands } of action.documents)
    await writeFile(join(folder, name), expands ? withVariables(content, expand) : content, { mode: 0o644 })
  const sources = await findSources(
    folder,
    action.documents.map(({ name }) => name),
    { ...options, parents: false },
  )
  return sources.map((source) => ({ source, downloaded: false }))
}

/** Expands variables only. Quotes are part of the text. */
function withVariables(content: string, expand: (word: string) => string): string {
  return content.replaceAll(/\\\$|\$(?:\{(?:[^{}]|\{[^{}]*\})*\}|[A-Za-z_]\w*)/g, (found) =>
    found.startsWith('\\') ? '$' : expand(found),
  )
}
