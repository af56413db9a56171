/** Installs the programs that the chosen tests need. */
import { spawnSync } from 'node:child_process'
import { delimiter, dirname, join } from 'node:path'
import { buildCommit, buildPrevious } from '../kit/previous-build.ts'
import { FIRST_COMMIT } from '../kit/previous-commit.ts'
import { ROOT, type Job } from './contract.ts'
import { findNeeds, probeProgram } from './needs.ts'
import { readList } from './parts.ts'

/** scripts/install-test-packages.sh puts programs there that Debian 12 has no separate package for. */
const TEST_PROGRAMS = '/usr/local/lib/essaim-tests/bin'

/** Lets this process and its children find this version of Node, and the installed programs. */
export function extendPath(): void {
  process.env['PATH'] = [dirname(process.execPath), process.env['PATH'], TEST_PROGRAMS].join(delimiter)
}

/** A failure is only printed. The caller finds out which programs are still missing. */
export function maybeInstall(jobs: readonly Job[]): void {
  if (process.getuid?.() !== 0 || probeProgram('apt-get') !== undefined) return
  // Only the files of `npm test` declare all their needs. The others get every package and image.
  const quick = readList('quick')
  const slow = jobs.flatMap((job) => (job.kind === 'isolated' && !quick.includes(job.file) ? [job.file] : []))
  if (slow.some((file) => /^test\/(long|apps)\//.test(file))) install('long')
  else if (slow.length > 0) install()
  const missing = [...new Set(jobs.flatMap(findNeeds))].filter((need) => probeProgram(need) !== undefined)
  if (missing.length > 0) install('only', ...missing)
}

/** Builds earlier versions before the tests that need them, because those have no network to download packages. */
export function maybeBuildPrevious(jobs: readonly Job[]): void {
  const needs = jobs.flatMap(findNeeds)
  if (needs.includes('git-history')) buildPrevious()
  if (needs.includes('first-build')) buildCommit(FIRST_COMMIT)
}

function install(...args: readonly string[]): void {
  spawnSync(join(ROOT, 'scripts/install-test-packages.sh'), args, { stdio: ['ignore', 'inherit', 'inherit'] })
}
