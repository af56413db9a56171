/** Describes an image by what its containers get: its config, and each file with its owner and mode. */
import { hash } from 'node:crypto'
import { posix } from 'node:path'
import { entriesSync, type ReadEntrySync } from 'tar'
import type { Daemon } from '../daemon-under-test.ts'

/** Keys are the paths of files, and the fields of the config. */
export type ImageFacts = Readonly<Record<string, string>>

type Archive = ReadonlyMap<string, { readonly entry: ReadEntrySync; readonly content: Buffer }>

/** Only Windows reads this field. */
const IGNORED_FIELD = 'ArgsEscaped'
/** Longer files are shown by their digest. */
const MAX_SHOWN_BYTES = 2_000

const toPath = (name: string): string => posix.resolve('/', name)

function readArchive(data: Buffer): Archive {
  const entries = new Map<string, { entry: ReadEntrySync; content: Buffer }>()
  for (const entry of entriesSync(data)) entries.set(toPath(entry.path), { entry, content: Buffer.from(entry.bytes()) })
  return entries
}

const contentOf = (archive: Archive, name: string): Buffer => archive.get(toPath(name))!.content

function describeEntry(layer: Archive, path: string): string {
  const { type, mode = 0, uid = 0, gid = 0, linkpath = '' } = layer.get(path)!.entry
  if (type === 'Link') return describeEntry(layer, toPath(linkpath))
  const content = contentOf(layer, path)
  const shown = content.length > MAX_SHOWN_BYTES ? hash('sha1', content) : content.toString()
  return `${type} ${mode.toString(8)} ${uid}:${gid} ${linkpath}${shown}`
}

function applyLayer(files: Map<string, string>, layer: Archive): void {
  const empty = (directory: string): void => {
    for (const path of files.keys()) if (path.startsWith(`${directory}/`)) files.delete(path)
  }
  for (const [path, { entry }] of layer) {
    const replaced = path.replace('/.wh.', '/')
    files.delete(replaced)
    if (entry.type !== 'Directory') empty(path.endsWith('/.wh..wh..opq') ? posix.dirname(path) : replaced)
  }
  for (const path of layer.keys())
    if (path !== '/' && !path.includes('/.wh.')) files.set(path, describeEntry(layer, path))
}

/** Sorts keys, and leaves out the numbers that are 0. */
function normalise(_key: string, value: unknown): unknown {
  if (value === 0) return undefined
  if (typeof value !== 'object' || value === null || Array.isArray(value)) return value
  return Object.fromEntries(Object.entries(value).sort(([a], [b]) => (a < b ? -1 : 1)))
}

interface Inspected {
  readonly Config: object
  readonly Author?: string
  readonly Architecture: string
  readonly RootFS: { readonly Layers?: readonly string[] | null }
}

async function readFiles(engine: Daemon, id: string): Promise<Map<string, string>> {
  const archive = readArchive((await engine.call('GET', `/images/${id}/get`)).body)
  const [{ Layers }] = JSON.parse(contentOf(archive, 'manifest.json').toString()) as [{ Layers: string[] }]
  const files = new Map<string, string>()
  for (const layer of Layers) applyLayer(files, readArchive(contentOf(archive, layer)))
  return files
}

export async function describeImage(engine: Daemon, id: string): Promise<ImageFacts> {
  const {
    Config,
    Author = '',
    Architecture,
    RootFS,
  } = (await engine.call('GET', `/images/${id}/json`)).json<Inspected>()
  // dockerd cannot save an image without layers.
  const facts = RootFS.Layers?.length ? await readFiles(engine, id) : new Map<string, string>()
  for (const [field, value] of Object.entries({ ...Config, author: Author, architecture: Architecture })) {
    const text = JSON.stringify(value, normalise)
    if (field !== IGNORED_FIELD && !['null', '""', '[]', '{}', 'false'].includes(text)) facts.set(field, text)
  }
  return Object.fromEntries(facts)
}
