/** Locates Essaim's other files, both from the bundle and from the sources. */
import { join } from 'node:path'

const FROM_SOURCE = import.meta.filename.endsWith('.ts')

/** Returns the path of a file in dist/, or of its source relative to src/daemon. */
export function programFile(bundle: string, source: string): string {
  return join(import.meta.dirname, FROM_SOURCE ? source : bundle)
}

/** The directory that contains package.json. */
export const PRODUCT_ROOT = join(import.meta.dirname, FROM_SOURCE ? '../..' : '..')
