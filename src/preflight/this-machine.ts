/** Implements `Machine` for the machine that this process runs on. */
import { execFile } from 'node:child_process'
import { existsSync, readdirSync, readFileSync, readlinkSync, statfsSync } from 'node:fs'
import { dirname } from 'node:path'
import type { Machine } from './contract.ts'

/**
 * A program that does not answer within this time counts as missing. Loading a kernel module can take ten seconds on a
 * busy machine that has just started.
 */
const TIMEOUT_MS = 60_000
/** Enough for all firewall rules of a machine that also runs other container engines. */
const MAX_OUTPUT_BYTES = 16 << 20
/** `modprobe` and other administration programs are not in every user's path. */
const PATH = `${process.env['PATH'] ?? ''}:/usr/sbin:/sbin`

interface Result {
  readonly ok: boolean
  readonly stdout: string
  readonly stderr: string
}

function run(program: string, args: readonly string[]): Promise<Result> {
  return new Promise((resolve) => {
    execFile(
      program,
      args,
      { timeout: TIMEOUT_MS, maxBuffer: MAX_OUTPUT_BYTES, env: { ...process.env, PATH, LC_ALL: 'C' } },
      (error, stdout, stderr) => {
        const reason = error?.killed === true ? `no answer within ${TIMEOUT_MS / 1_000} s` : error?.message
        resolve({ ok: error === null, stdout, stderr: stderr === '' && reason !== undefined ? reason : stderr })
      },
    )
  })
}

/**
 * Returns the targets of all symbolic links in a folder. Returns none when the folder is deleted meanwhile or belongs
 * to another user.
 */
function readLinks(folder: string): readonly string[] {
  try {
    return readdirSync(folder).flatMap((name) => {
      try {
        return [readlinkSync(`${folder}/${name}`)]
      } catch {
        return []
      }
    })
  } catch {
    return []
  }
}

const firstLine = (text: string): string => text.trim().split('\n')[0] ?? ''

export const thisMachine: Machine = {
  read(path) {
    try {
      return readFileSync(path, 'utf8')
    } catch {
      return undefined
    }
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
  freeBytes(folder) {
    let nearest = folder
    while (!existsSync(nearest)) nearest = dirname(nearest)
    const { bavail, bsize } = statfsSync(nearest)
    return bavail * bsize
  },
}
