/** Exports and imports a context as a tar file with meta.json and tls/docker/*.pem. Docker uses the same format. */
import { buffer } from 'node:stream/consumers'
import { entriesSync } from 'tar'
import { invalidArgument } from '../../shared/base/errors.ts'
import { packTar } from '../tar.ts'
import type { ContextMeta, TlsMaterial } from './store.ts'

/** Docker refuses larger archives. */
const MAX_ARCHIVE_BYTES = 10 * 1024 * 1024

export function packContext(meta: ContextMeta, tls: TlsMaterial): Promise<Buffer> {
  const keys = Object.entries(tls).map(([name, content]) => ({ name: `tls/docker/${name}`, content, mode: 0o600 }))
  const directories = ['tls', ...(keys.length > 0 ? ['tls/docker'] : [])].map((name) => ({ name, mode: 0o700 }))
  const content = Buffer.from(JSON.stringify(meta))
  return buffer(packTar([{ name: 'meta.json', content, mode: 0o644 }, ...directories, ...keys]))
}

/**
 * Unpacks an exported context.
 * @throws invalid-argument `context-archive` when the archive is not a context
 */
export function unpackContext(archive: Buffer): { readonly meta: ContextMeta; readonly tls: TlsMaterial } {
  if (archive.length > MAX_ARCHIVE_BYTES)
    throw invalidArgument('context-archive', 'cannot import context: the archive is too large')
  const files = readFiles(archive)
  const keys = [...files].flatMap(([path, content]) => {
    const name = /^tls\/docker\/(\w[\w.-]*)$/.exec(path)?.[1]
    return name === undefined ? [] : [[name, content] as const]
  })
  try {
    const meta = JSON.parse(files.get('meta.json')?.toString() ?? '') as ContextMeta
    return { meta, tls: Object.fromEntries(keys) }
  } catch (error) {
    throw invalidArgument('context-archive', 'invalid context: no metadata found', { cause: error })
  }
}

function readFiles(archive: Buffer): ReadonlyMap<string, Buffer> {
  const files = new Map<string, Buffer>()
  try {
    // Without `strict`, a truncated archive would yield a part of a key.
    for (const entry of entriesSync(archive, { strict: true })) {
      if (entry.type === 'File' && entry.size <= MAX_ARCHIVE_BYTES) files.set(entry.path, Buffer.from(entry.bytes()))
    }
  } catch (cause) {
    throw invalidArgument('context-archive', 'invalid context: the file is not a complete tar archive', { cause })
  }
  return files
}
