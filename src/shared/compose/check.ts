/** Converts a project without a cluster. */
import type { ReleaseRequest } from '../api-types/releases.ts'
import type { ComposeFile } from './load.ts'
import { lacksContent, toRelease } from './release.ts'
import { NOTHING_RUNS } from './running.ts'
import { mapValues } from './values.ts'

/**
 * Converts the project as its first deployment would. A secret may lack its file or variable, as it does in CI, because
 * the cluster may have it.
 *
 * @throws invalid-argument `compose-file`, with a line for each reason
 */
export function checkProject(file: ComposeFile, stack: string): ReleaseRequest {
  const secrets = mapValues(file.project.secrets, (secret) =>
    !secret.external && lacksContent(file, secret) ? { ...secret, content: 'unknown' } : secret,
  )
  return toRelease({ ...file, project: { ...file.project, secrets } }, { stack, running: NOTHING_RUNS }).request
}
