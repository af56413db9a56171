/** Finds the files in a container's writable layer that its users would miss. */
import { entriesBelow, sealTree, toText } from '../tree/index.ts'

const DISPOSABLE_DIRECTORY = /^\/(run|var\/(run|lock))$|\/\.?(te?mp|caches?|_cacache|__pycache__|logs?|_logs)$/
/** Entrypoints generate their configuration at each start. Other files in `/etc` may be data, such as certificates. */
const DISPOSABLE_FILE = /\.(tmp|pid|lock|py[co]|log(\.\d+)?)$|^\/etc\/.*\.conf$/
/** A container decides how many files it has. Beyond this number, the next one counts as kept. */
const MAX_ENTRIES = 100_000

/**
 * Returns the path of a file that is neither temporary, nor a cache, bytecode or a log; undefined if there is none.
 * Empty files do not count, because the mount points of single files are among them.
 */
export async function findKeptFile(upperDir: string): Promise<string | undefined> {
  using upper = sealTree(upperDir, 'read')
  let count = 0
  for await (const { path, stats } of entriesBelow(upper.fd, '/', (_, path) => !DISPOSABLE_DIRECTORY.test(path))) {
    count += 1
    if (count > MAX_ENTRIES || (stats.isFile() && stats.size > 0 && !DISPOSABLE_FILE.test(path))) return toText(path)
  }
  return undefined
}
