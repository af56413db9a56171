/** Tells whether a path of the host holds any data. */
import { opendirSync, statSync } from 'node:fs'
import { PLACEHOLDER_FILES } from '../../shared/api-types/releases.ts'
import { systemErrorCode } from '../../shared/base/errors.ts'

/** Returns true for a folder with an entry other than a placeholder, and for a file that is not empty. */
export function hasFiles(path: string): boolean {
  try {
    const stats = statSync(path)
    if (!stats.isDirectory()) return stats.size > 0
    using folder = opendirSync(path)
    for (let entry = folder.readSync(); entry !== null; entry = folder.readSync())
      if (!PLACEHOLDER_FILES.includes(entry.name)) return true
    return false
  } catch (error) {
    if (['ENOENT', 'ENOTDIR'].includes(systemErrorCode(error) ?? '')) return false
    throw error
  }
}
