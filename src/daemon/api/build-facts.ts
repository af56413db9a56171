/** Reads the commit and time of the build. `scripts/build.ts` writes them beside the bundles. */
import { readFileSync } from 'node:fs'

export interface BuildFacts {
  /** 'unknown' if built outside a git checkout, or if the sources run without a build. */
  readonly commit: string
  /** RFC 3339. '' if unknown. */
  readonly builtAt: string
}

const UNKNOWN: BuildFacts = { commit: 'unknown', builtAt: '' }

export function readBuildFacts(file: string): BuildFacts {
  try {
    const parsed: unknown = JSON.parse(readFileSync(file, 'utf8'))
    return { ...UNKNOWN, ...(parsed as Partial<BuildFacts>) }
  } catch {
    // The file does not exist: the sources run without a build.
    return UNKNOWN
  }
}
