/** Lists the places from which this node runs code as root. No delegated stack may write to them. */
import { realpathSync } from 'node:fs'
import { dirname, isAbsolute, join } from 'node:path'
import { pathExists } from '../../shared/base/read-state.ts'
import { PRODUCT_ROOT } from '../paths.ts'
import type { Configuration } from './configuration.ts'

/** Returns files and directories, each as it is configured and with its links resolved. */
export function listCodePaths({ runtimes, initPath, cdiDirectories }: Configuration): readonly string[] {
  const searchPath = (process.env['PATH'] ?? '').split(':')
  // The files of CDI can name hooks, which the runtime executes on the host.
  const configured = [...runtimes.values(), initPath, ...cdiDirectories]
  const paths = [PRODUCT_ROOT, process.execPath, ...searchPath, ...configured].filter(isAbsolute)
  // acme.sh is often a link into a checkout, from which it loads its plugins.
  const acmeCheckouts = resolveExisting(searchPath.map((directory) => join(directory, 'acme.sh'))).map(dirname)
  return [...paths, ...resolveExisting(paths), ...acmeCheckouts]
}

const resolveExisting = (paths: readonly string[]): readonly string[] =>
  paths.filter((path) => pathExists(path)).map((path) => realpathSync(path))
