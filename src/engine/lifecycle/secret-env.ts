/** Gives secrets to a container as variables, without writing them to a disk. */
import { statfsSync } from 'node:fs'
import { failedPrecondition } from '../../shared/base/errors.ts'
import type { OciSpec } from '../../runtime/oci/runtime-spec.ts'

/** Source: statfs(2). */
const TMPFS_MAGIC = 0x01021994

const nameOf = (entry: string): string => entry.split('=', 1)[0] ?? ''

/**
 * Adds the variables to a spec. essaimd and the OCI runtime both store the spec below `execRoot`.
 *
 * @throws failed-precondition `exec-root-on-disk`
 */
export function withSecretEnv(spec: OciSpec, secretEnv: readonly string[], execRoot: string): OciSpec {
  if (secretEnv.length === 0) return spec
  if (statfsSync(execRoot).type !== TMPFS_MAGIC)
    throw failedPrecondition(
      'exec-root-on-disk',
      `a secret in a variable would be written to a disk, because --exec-root ${execRoot} is not on a tmpfs; mount the secret as a file`,
    )
  const byName = new Map([...spec.process.env, ...secretEnv].map((entry) => [nameOf(entry), entry]))
  return { ...spec, process: { ...spec.process, env: [...byName.values()] } }
}
