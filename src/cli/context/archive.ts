/**
 * Exports and imports a context as a tar file with meta.json and tls/docker/*.pem. Docker uses the same format. The
 * local tar program does the packing.
 */
import { mkdirSync, mkdtempSync, readFileSync, readdirSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { invalidArgument, systemErrorCode } from '../../base/errors.ts'
import { runProgramSync } from '../../base/program.ts'
import type { ContextMeta, TlsMaterial } from './store.ts'

/** Docker refuses larger archives. */
const MAX_ARCHIVE_BYTES = 10 * 1024 * 1024
const TAR_TIMEOUT_MS = 60_000

function inFolder<T>(action: (folder: string) => T): T {
  const folder = mkdtempSync(join(tmpdir(), 'essaim-context-'))
  try {
    return action(folder)
  } finally {
    rmSync(folder, { recursive: true, force: true })
  }
}

export function packContext(meta: ContextMeta, tls: TlsMaterial): Buffer {
  return inFolder((folder) => {
    writeFileSync(join(folder, 'meta.json'), JSON.stringify(meta), { mode: 0o644 })
    mkdirSync(join(folder, 'tls'), { mode: 0o700 })
    const names = Object.keys(tls)
    if (names.length > 0) mkdirSync(join(folder, 'tls/docker'), { mode: 0o700 })
    for (const name of names) writeFileSync(join(folder, 'tls/docker', name), tls[name] ?? '', { mode: 0o600 })
    const archive = join(folder, 'context.tar')
    runProgramSync('tar', ['-c', '-f', archive, '-C', folder, 'meta.json', 'tls'], { timeoutMs: TAR_TIMEOUT_MS })
    return readFileSync(archive)
  })
}

/**
 * Unpacks an exported context.
 * @throws invalid-argument `context-archive` when the archive is not a context
 */
export function unpackContext(archive: Buffer): { readonly meta: ContextMeta; readonly tls: TlsMaterial } {
  if (archive.length > MAX_ARCHIVE_BYTES)
    throw invalidArgument('context-archive', 'cannot import context: the archive is too large')
  return inFolder((folder) => {
    const args = ['-x', '-f', '-', '--no-same-owner', '-C', folder, '--wildcards', 'meta.json', 'tls*']
    // The tls folder is optional. A missing meta.json is reported below.
    runProgramSync('tar', args, { input: archive, timeoutMs: TAR_TIMEOUT_MS, anyExitCode: true })
    return { meta: metaIn(folder), tls: tlsIn(join(folder, 'tls/docker')) }
  })
}

function metaIn(folder: string): ContextMeta {
  try {
    return JSON.parse(readFileSync(join(folder, 'meta.json'), 'utf8')) as ContextMeta
  } catch (error) {
    throw invalidArgument('context-archive', 'invalid context: no metadata found', { cause: error })
  }
}

function tlsIn(folder: string): TlsMaterial {
  try {
    return Object.fromEntries(readdirSync(folder).map((name) => [name, readFileSync(join(folder, name))]))
  } catch (error) {
    if (systemErrorCode(error) === 'ENOENT') return {}
    throw error
  }
}
