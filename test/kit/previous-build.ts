/** Earlier builds, made from git's history. Each is built once, and kept in a cache directory. */
// Needs: git-history
import { execFileSync } from 'node:child_process'
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { ROOT } from '../runner/contract.ts'
import { PREVIOUS_COMMIT } from './previous-commit.ts'

/** Returns the directory with its bin/ and dist/. The first call needs the network, so the test runner makes it. */
export function buildCommit(commit: string): string {
  const directory = join(ROOT, 'out/builds', `essaim-${commit}`)
  if (!existsSync(join(directory, 'dist/build.json')))
    execFileSync(join(ROOT, 'test/kit/build-commit.sh'), [commit, directory], {
      stdio: ['ignore', 'ignore', 'inherit'],
    })
  return directory
}

export const buildPrevious = (): string => buildCommit(PREVIOUS_COMMIT)
