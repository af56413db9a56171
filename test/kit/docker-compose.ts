/** Uses the real `docker compose config` as the reference for what a project means. */
import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import { existsSync } from 'node:fs'
import { currentDirectory } from '../../src/cli/stack/directory.ts'
import { SentRelease } from '../../src/shared/api-types/routes/releases.ts'
import { loadComposeFiles } from '../../src/shared/compose/load.ts'
import { formatLongForm } from '../../src/shared/compose/long-form.ts'
import { toRelease, withContexts } from '../../src/shared/compose/release.ts'
import { NOTHING_RUNS } from '../../src/shared/compose/running.ts'
import { isRecord } from '../../src/shared/compose/shapes.ts'

export const COMPOSE = process.env['ESSAIM_TEST_COMPOSE'] ?? '/usr/local/lib/essaim-tests/cli-plugins/docker-compose'
export const composeIsMissing = !existsSync(COMPOSE) && 'Compose 2 is not there'

export interface Project {
  readonly directory: string
  /** Paths in that directory. */
  readonly files: readonly string[]
  readonly variables: Readonly<Record<string, string>>
}

/**
 * Compose prints a project as one file without variables, short forms and references. That file must give the same
 * release as the project, and so must the output of `essaim stack config`. The cluster's route must accept that
 * release.
 *
 * @returns false if Compose refuses the project
 */
export function assertSameAsCompose({ directory, files, variables }: Project): boolean {
  const stack = variables['COMPOSE_PROJECT_NAME'] ?? 'shop'
  const options = ['--project-name', stack, ...files.flatMap((file) => ['--file', file])]
  const { status, stdout } = spawnSync(COMPOSE, [...options, 'config', '--format', 'json'], {
    cwd: directory,
    env: variables,
    encoding: 'utf8',
  })
  if (status !== 0) return false
  const load = (names: readonly string[], stdin = '') =>
    loadComposeFiles(names, {
      directory: { ...currentDirectory(), workingDir: directory },
      environment: variables,
      stdin,
    })
  const convert = (names: readonly string[], stdin = ''): unknown => {
    const { request } = toRelease(load(names, stdin), { stack, running: NOTHING_RUNS })
    // The comparison ignores empty values, which the route may refuse.
    SentRelease.parse(withContexts(request, () => `sha256:${'0'.repeat(64)}`))
    return JSON.parse(JSON.stringify({ ...request, Sources: [], Variables: undefined }), withoutFormalities)
  }
  const expected = convert(['-'], stdout)
  assert.deepEqual(convert(files), expected)
  assert.deepEqual(convert(['-'], formatLongForm(load(files))), expected)
  return true
}

const inOrder = (_key: string, value: unknown): unknown =>
  isRecord(value) ? Object.fromEntries(Object.entries(value).sort(([a], [b]) => (a < b ? -1 : 1))) : value

/** Lists whose order means nothing. */
const UNORDERED = ['Mounts', 'Ports', 'Hosts', 'Constraints', 'DependsOn', 'Secrets', 'Configs', 'Networks']

/** Removes what Compose leaves out of its output, and the differences that docs/reference/compose.md lists. */
function withoutFormalities(key: string, value: unknown): unknown {
  if (value === false || value === 0 || value === '') return undefined
  // Compose prints a bind mount in the long form, which says with a key of its own whether the directory is created.
  if (key === 'CreateMountpoint' || key === 'NewHostDirectories') return undefined
  if (typeof value === 'object' && value !== null && Object.keys(value).length === 0) return undefined
  if (key === 'Name' && typeof value === 'string') return value.replace('/run/secrets/', '')
  if (key === 'Target' && typeof value === 'string') return value.replace(/\/$/, '')
  if (key === 'Condition' && value === 'in-order') return 'service_started'
  return UNORDERED.includes(key) && Array.isArray(value)
    ? [...new Set(value.map((each) => JSON.stringify(each, inOrder)))].sort()
    : value
}
