/** Implements `docker top`: runs the host's `ps` and selects the container's processes. */
import { execFile } from 'node:child_process'
import { promisify } from 'node:util'
import { internalError, invalidArgument, messageOf } from '../../base/errors.ts'
import type { ContainerTop } from '../../engine-api/containers.ts'

const run = promisify(execFile)
const PS_TIMEOUT_MS = 10_000

/** @throws invalid-argument `bad-ps-arguments` */
export async function listProcesses(pids: readonly number[], psArguments: string): Promise<ContainerTop> {
  const args = psArguments.trim() === '' ? ['-ef'] : psArguments.trim().split(/\s+/)
  // `-o pid=` can give the column another title. A file name or a list of pids could show processes outside the
  // container.
  if (args.some((arg) => /^-?(o|p|q|C|G|g|s|t|U|u)?pid\s*=/.test(arg) || /=\S*[A-Za-z]/.test(arg)))
    throw invalidArgument('bad-ps-arguments', `specifying "${psArguments}" is not allowed`)
  // Select with `-q`, because other containers' processes could exceed the output limit. `ps` refuses `-q` together
  // with sorting or trees, so try again without it.
  const text = await ps([...args, '-q', pids.join()])
    .catch(() => ps(args))
    .catch((cause: unknown) => {
      throw internalError('ps-failed', `error running ps: ${messageOf(cause)}`, { cause })
    })
  return parsePs(text, new Set(pids))
}

async function ps(args: readonly string[]): Promise<string> {
  const env = { ...process.env, COLUMNS: '4096' }
  return (await run('ps', args, { timeout: PS_TIMEOUT_MS, maxBuffer: 16 << 20, env })).stdout
}

function parsePs(text: string, pids: ReadonlySet<number>): ContainerTop {
  const [header = '', ...lines] = text.split('\n').filter((line) => line.trim() !== '')
  const titles = header.trim().split(/\s+/)
  const pidColumn = titles.indexOf('PID')
  if (pidColumn < 0) throw invalidArgument('bad-ps-arguments', "Couldn't find PID field in ps output")
  const processes = lines
    .map((line) => {
      const fields = line.trim().split(/\s+/)
      return [...fields.slice(0, titles.length - 1), fields.slice(titles.length - 1).join(' ')]
    })
    .filter((fields) => pids.has(Number(fields[pidColumn])))
  return { Titles: titles, Processes: processes }
}
