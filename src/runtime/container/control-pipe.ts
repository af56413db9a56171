/** Sends commands to a running container's conmon, through the named pipes in the container's bundle. */
import { constants } from 'node:fs'
import { open } from 'node:fs/promises'
import { join } from 'node:path'

/** Message type of conmon's `ctl` pipe. */
const REOPEN_LOGS = 2
/**
 * conmon reads this much at a time. Before version 2.2, it takes every line that it has read for a copy of the first.
 * Each line is therefore padded to this length, so that it is read alone.
 */
const READ_BYTES = 199

/** Sets the size of the container's terminal. */
export async function resizeTerminal(bundle: string, height: number, width: number): Promise<void> {
  // `ctl` accepts sizes too, but conmon then copies them to `winsz` without the padding.
  await writeLine(join(bundle, 'winsz'), `${height} ${width}`)
}

/** Makes conmon reopen the log at its path. Until then, conmon writes to the file that it has open. */
export async function reopenLog(bundle: string): Promise<void> {
  await writeLine(join(bundle, 'ctl'), `${REOPEN_LOGS} 0 0`)
}

async function writeLine(path: string, line: string): Promise<void> {
  // Without a reader (conmon has exited), a non-blocking open fails immediately instead of waiting.
  const pipe = await open(path, constants.O_WRONLY | constants.O_NONBLOCK)
  try {
    await pipe.write(`${line.padEnd(READ_BYTES - 1)}\n`)
  } finally {
    await pipe.close()
  }
}
