/** Provides the demo image of deploy/examples/demo-image.sh to programs that import it themselves. */
import { execFile, execFileSync } from 'node:child_process'
import { mkdtempSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { promisify } from 'node:util'

const SCRIPT = join(import.meta.dirname, '../examples/demo-image.sh')

/** Settings for `docker import --change`. */
export const DEMO_IMAGE_CHANGES: readonly string[] = execFileSync(SCRIPT, ['--changes'], { encoding: 'utf8' })
  .trimEnd()
  .split('\n')

/** Writes the root file system as a tar archive and returns its path. The caller deletes the directory. */
export async function writeDemoRootfs(): Promise<{ readonly directory: string; readonly archive: string }> {
  const directory = mkdtempSync(join(tmpdir(), 'essaim-demo-'))
  const archive = join(directory, 'rootfs.tar')
  await promisify(execFile)(SCRIPT, ['--tar', archive])
  return { directory, archive }
}
