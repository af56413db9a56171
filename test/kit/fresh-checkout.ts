/** An unbuilt copy of this checkout, on a machine that has neither dpkg nor GNU tools. */
import { execFileSync } from 'node:child_process'
import { cpSync, mkdirSync, symlinkSync } from 'node:fs'
import { join } from 'node:path'

const ROOT = join(import.meta.dirname, '../..')
const DIRECTORIES = ['bin', 'dashboard', 'deploy', 'proto', 'scripts', 'src']
const FILES = ['LICENSE', 'package.json', 'package-lock.json', 'tsconfig.json']
const POSIX_COMMANDS = ['cmp', 'dirname', 'ln', 'readlink', 'rm', 'sleep']

export interface FreshCheckout {
  /** Contains a space. */
  readonly root: string
  /** A directory for PATH, with a relative link to bin/essaim and a few of BusyBox's commands. */
  readonly commands: string
}

/** Creates the copy in `directory`. It shares this checkout's npm packages, because tests have no network. */
export function createFreshCheckout(directory: string): FreshCheckout {
  const root = join(directory, 'my checkout')
  for (const part of [...DIRECTORIES, ...FILES]) cpSync(join(ROOT, part), join(root, part), { recursive: true })
  symlinkSync(join(ROOT, 'node_modules'), join(root, 'node_modules'))
  const commands = join(directory, 'commands')
  mkdirSync(commands)
  const busybox = execFileSync('sh', ['-c', 'command -v busybox'], { encoding: 'utf8' }).trim()
  for (const name of POSIX_COMMANDS) symlinkSync(busybox, join(commands, name))
  symlinkSync('../my checkout/bin/essaim', join(commands, 'essaim'))
  return { root, commands }
}
