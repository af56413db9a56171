/** Implements `Machine` for the machine that this process runs on. */
import { readdirSync, readFileSync, readlinkSync, statfsSync } from 'node:fs'
import { dirname } from 'node:path'
import { hasCode, unlessErrno } from '../../shared/base/errors.ts'
import { runProgram } from '../../shared/base/program.ts'
import { pathExists } from '../../shared/base/read-state.ts'
import type { Machine } from './contract.ts'

/** The errors of a file that does not exist, or that only root may read. */
const HIDDEN = ['ENOENT', 'ENOTDIR', 'ESRCH', 'EACCES', 'EPERM']

/** Loading a kernel module can take ten seconds on a busy machine that has just started. */
const TIMEOUT_MS = 60_000
/** `modprobe` and other administration programs are not in every user's path. */
const PATH = `${process.env['PATH'] ?? ''}:/usr/sbin:/sbin`

interface Result {
  readonly ok: boolean
  readonly stdout: string
  readonly stderr: string
}

async function run(program: string, args: readonly string[]): Promise<Result> {
  const env = { ...process.env, PATH, LC_ALL: 'C' }
  try {
    const { exitCode, stdout, stderr } = await runProgram(program, args, {
      timeoutMs: TIMEOUT_MS,
      env,
      anyExitCode: true,
    })
    return { ok: exitCode === 0, stdout, stderr: stderr || `exit code ${exitCode}` }
  } catch (error) {
    if (!hasCode(error, 'program-missing')) throw error
    return { ok: false, stdout: '', stderr: error.message }
  }
}

/**
 * Returns the targets of all symbolic links in a directory. Returns none when the directory is deleted meanwhile or
 * belongs to another user.
 */
function readLinks(directory: string): readonly string[] {
  const names = unlessErrno(HIDDEN, () => readdirSync(directory)) ?? []
  return names.flatMap((name) => unlessErrno([...HIDDEN, 'EINVAL'], () => readlinkSync(`${directory}/${name}`)) ?? [])
}

const firstLine = (text: string): string => text.trim().split('\n')[0] ?? ''

export const thisMachine: Machine = {
  read(path) {
    return unlessErrno([...HIDDEN, 'EISDIR', 'EINVAL'], () => readFileSync(path, 'utf8'))
  },
  async attempt(script) {
    const { ok, stderr } = await run('unshare', [
      '--net',
      '--mount',
      '--uts',
      '--ipc',
      '--propagation',
      'private',
      '--',
      'sh',
      '-ec',
      script,
    ])
    return ok ? undefined : firstLine(stderr)
  },
  async ask(program, ...args) {
    const { ok, stdout } = await run(program, args)
    return ok ? firstLine(stdout) : undefined
  },
  async output(program, ...args) {
    const { ok, stdout } = await run(program, args)
    return ok ? stdout : undefined
  },
  holderOf(inode) {
    const link = `socket:[${inode}]`
    const pid = readdirSync('/proc').find((each) => /^\d+$/.test(each) && readLinks(`/proc/${each}/fd`).includes(link))
    return pid === undefined ? undefined : this.read(`/proc/${pid}/cmdline`)?.replaceAll('\0', ' ').trim()
  },
  freeBytes(directory) {
    let nearest = directory
    while (!unlessErrno(HIDDEN, () => pathExists(nearest))) nearest = dirname(nearest)
    const { bavail, bsize } = statfsSync(nearest)
    return bavail * bsize
  },
}
