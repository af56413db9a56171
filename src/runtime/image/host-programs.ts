/** Makes the files of an image from programs of this machine, for containers that must not need a registry. */
import { runProgram } from '../../shared/base/program.ts'

/** ldd prints the paths of the libraries. */
const PACK = `files=$(for name; do type -P "$name" || { echo "$name is not installed" >&2; exit 1; }; done)
  { echo "$files"; ldd $files; } | grep -o '/[^ :]*' | sort -u |
    tar --create --dereference --hard-dereference --no-recursion --files-from - /tmp | gzip -1 | base64`
const TIMEOUT_MS = 120_000

/** Returns a compressed archive with the programs and their libraries. @throws if one is not installed */
export async function packHostPrograms(names: readonly string[], signal: AbortSignal): Promise<Buffer> {
  const env = { PATH: '/usr/sbin:/usr/bin:/sbin:/bin' }
  const args = ['-eo', 'pipefail', '-c', PACK, 'bash', ...names]
  const { stdout } = await runProgram('bash', args, { env, timeoutMs: TIMEOUT_MS, signal })
  return Buffer.from(stdout, 'base64')
}
