/** Notices a project that is only reachable with its override file, which a deployment leaves out. */
import { EssaimError } from '../base/errors.ts'
import { findComposeFiles } from './find.ts'
import { loadComposeFiles, type ComposeFile, type ComposeLoadOptions } from './load.ts'
import { routingOf } from './routes.ts'
import { selectEnabled } from './profiles.ts'

export interface NeededOverride {
  /** A clause that says so. */
  readonly problem: string
  /** The arguments that name both files. */
  readonly flags: readonly string[]
}

/**
 * Returns undefined unless the override file has all ports and routes of the project.
 * @param file the project that `loadComposeFiles` has found with these options, without named files
 */
export function findNeededOverride(file: ComposeFile, options: ComposeLoadOptions): NeededOverride | undefined {
  const { files, override } = findComposeFiles(options)
  if (override === undefined || isReachable(file)) return undefined
  const all = [...files, override]
  try {
    if (!isReachable(loadComposeFiles(all, options))) return undefined
  } catch (error) {
    // A file that is left out must not fail the deployment.
    if (error instanceof EssaimError) return undefined
    throw error
  }
  const problem = `the stack cannot be reached, because only ${override} has ports or routes`
  return { problem, flags: all.flatMap((name) => [options.fileFlag ?? '-c', name]) }
}

function isReachable({ project, environment }: ComposeFile): boolean {
  const services = [...selectEnabled(project, environment).values()]
  return services.some(({ ports = [], labels, deploy, network_mode: mode }) => {
    const hasRoute = [labels, deploy?.labels].flatMap(routingOf).some(([key]) => /\.rule$/i.test(key))
    return ports.length > 0 || mode === 'host' || hasRoute
  })
}
