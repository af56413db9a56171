/** Gives `src/compose` the files of this machine. */
import { readFileSync } from 'node:fs'
import { invalidArgument, messageOf, systemErrorCode } from '../../base/errors.ts'
import type { ComposeFolder } from '../../compose/files.ts'

/** Returns the process's current folder. */
export function currentFolder(): ComposeFolder {
  return { workingDir: process.cwd(), home: process.env['HOME'] ?? '~', read }
}

function read(path: string): Uint8Array | undefined {
  try {
    return readFileSync(path)
  } catch (error) {
    // Python's virtual environments are often a folder named `.env`.
    const code = systemErrorCode(error)
    if (code === 'ENOENT' || (code === 'EISDIR' && path.endsWith('/.env'))) return undefined
    throw invalidArgument('compose-file', `open ${path}: ${messageOf(error)}`)
  }
}
