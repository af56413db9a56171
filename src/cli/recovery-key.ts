/** Keeps a copy of the recovery key of backups beside the client's contexts, and reads such a file. */
import { hash } from 'node:crypto'
import { mkdir } from 'node:fs/promises'
import { join } from 'node:path'
import { Readable } from 'node:stream'
import { messageOf } from '../shared/base/errors.ts'
import type { Cli } from './command.ts'
import { writeOutput } from './output-file.ts'

/**
 * Saves the key with the target's address in a private file, and says where. Call this after each change of the target.
 * It does nothing without a terminal, because the machine of a script may be shared, or thrown away.
 */
export async function maybeSaveRecoveryKey(cli: Cli, url: string): Promise<void> {
  if (!cli.stdout.isTTY) return
  try {
    const { RecoveryKey } = await cli.client().call('POST /backups/key')
    const directory = join(cli.configDir, 'essaim-recovery')
    // A context may be used for another cluster later. With this name, no key replaces another.
    const path = join(directory, `key-${hash('sha256', RecoveryKey).slice(0, 12)}`)
    const text = `# The recovery key for "essaim backup restore --cluster".\n# Target: ${url}\n${RecoveryKey}\n`
    await mkdir(directory, { recursive: true, mode: 0o700 })
    await writeOutput(Readable.from([text]), path)
    cli.stdout.write(`The recovery key and the target's address are saved on this computer, in ${path}\n`)
  } catch (error) {
    // The backups are enabled nevertheless.
    cli.stderr.write(`WARNING: cannot save the recovery key, which "essaim backup key" shows: ${messageOf(error)}\n`)
  }
}

/** Returns the key in the text of a key file. */
export const toRecoveryKey = (text: string): string => text.replaceAll(/^\s*#.*$/gm, '').trim()
