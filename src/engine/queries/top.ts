/** Implements `docker top`: runs the host's `ps` and selects the container's processes. */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { createInterface } from 'node:readline'
import { text } from 'node:stream/consumers'
import { EssaimError, internalError, invalidArgument, messageOf } from '../../shared/base/errors.ts'
import { guardSpawn } from '../../shared/base/program.ts'
import type { ContainerTop } from '../../shared/api-types/containers.ts'

const PS_TIMEOUT_MS = 10_000
/** A longer list of the container's own processes is refused. */
const MAX_BYTES = 16 << 20

/** @throws invalid-argument `bad-ps-arguments` */
export async function listProcesses(pids: readonly number[], psArguments: string): Promise<ContainerTop> {
  const args = psArguments.trim() === '' ? ['-ef'] : psArguments.trim().split(/\s+/)
  if (psArguments.includes('\0')) throw invalidArgument('bad-ps-arguments', 'the arguments of ps contain a null byte')
  // Refuse custom column titles. Rows are selected by the column `PID`, so giving that title to another column could
  // show processes outside the container.
  if (args.some((arg) => /^-?(o|p|q|C|G|g|s|t|U|u)?pid\s*=/.test(arg) || /=\S*[A-Za-z]/.test(arg)))
    throw invalidArgument('bad-ps-arguments', `specifying "${psArguments}" is not allowed`)
  try {
    // With `-q`, ps reads only these pids. It refuses `-q` together with sorting or trees, so retry without it.
    // eslint-disable-next-line essaim/no-discarded-errors -- the second attempt reports its error
    return await ps([...args, '-q', pids.join()], new Set(pids)).catch(() => ps(args, new Set(pids)))
  } catch (cause) {
    if (cause instanceof EssaimError) throw cause
    throw internalError('ps-failed', `error running ps: ${messageOf(cause)}`, { cause })
  }
}

/** Keeps only the lines of these processes, because other containers can make the output as long as they like. */
async function ps(args: readonly string[], pids: ReadonlySet<number>): Promise<ContainerTop> {
  const child = guardSpawn(spawn('ps', args, { timeout: PS_TIMEOUT_MS, env: { ...process.env, COLUMNS: '4096' } }))
  const rows: string[][] = []
  let titles: string[] | undefined
  let bytes = 0
  createInterface({ input: child.stdout }).on('line', (line) => {
    const fields = line.trim().split(/\s+/)
    if (titles === undefined) titles = fields
    else if (pids.has(Number(fields[titles.indexOf('PID')]))) {
      bytes += line.length
      if (bytes > MAX_BYTES) child.kill()
      else rows.push([...fields.slice(0, titles.length - 1), fields.slice(titles.length - 1).join(' ')])
    }
  })
  const [complaint, [status]] = await Promise.all([text(child.stderr), once(child, 'close') as Promise<unknown[]>])
  if (bytes > MAX_BYTES) throw new Error(`its output is longer than ${MAX_BYTES >> 20} MiB`)
  if (status !== 0) throw new Error(complaint.trim() || 'it has not finished')
  if (titles?.includes('PID') !== true)
    throw invalidArgument('bad-ps-arguments', "Couldn't find PID field in ps output")
  return { Titles: titles, Processes: rows }
}
