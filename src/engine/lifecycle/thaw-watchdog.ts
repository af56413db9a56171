/** Resumes frozen containers if essaimd cannot, because it was killed or hangs. */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { guardSpawn } from '../../shared/base/program.ts'

/** Waits for one byte. At the end of the input or of the time, it writes the value `$2` to the files after it. */
const SCRIPT =
  '[ -z "$(timeout "$1" head -c 1)" ] || exit; value=$2; shift 2; for file; do echo "$value" >"$file"; done'

/**
 * Starts a process that thaws the cgroups when this process exits, or after the limit. Disposing of the result
 * dismisses it.
 *
 * @throws the system's error; then nothing may be frozen
 */
export async function startThawWatchdog(
  { files, value }: { readonly files: readonly string[]; readonly value: string },
  limitMs: number,
): Promise<Disposable> {
  const args = ['-c', SCRIPT, 'essaim-thaw', String(Math.ceil(limitMs / 1_000)), value, ...files]
  const child = guardSpawn(spawn('/bin/sh', args, { detached: true, stdio: ['pipe', 'ignore', 'ignore'] }))
  await once(child, 'spawn')
  // It has ended if the limit has passed.
  child.stdin.on('error', () => undefined)
  return { [Symbol.dispose]: () => void child.stdin.end('.') }
}
