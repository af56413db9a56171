/** Keeps `essaim dashboard` running in the background, and asks it for links. */
import { execFileSync } from 'node:child_process'
import { closeSync, constants, openSync, readFileSync, rmSync, writeFileSync, writeSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import type { Hosts, Node } from './hosts.ts'
import { clientOf } from './nodes.ts'

const LINK_DEADLINE_MS = 60_000

/**
 * Returns a new one-time link. Starts the command if it is not running.
 * A command knows only one endpoint. The user may switch that manager off, and its port may change. So each endpoint
 * gets its own.
 */
export async function requestLink(hosts: Hosts, manager: Node): Promise<string> {
  const name = `dashboard-${hosts.api(manager).port ?? manager.name}`
  const keys = join(hosts.stateDir, `${name}.in`)
  const output = join(hosts.stateDir, `${name}.out`)
  // A link gives the privileges of root. The command appends, so this also removes the earlier links.
  writeFileSync(output, '', { mode: 0o600 })
  if (!pressEnter(keys)) {
    rmSync(keys, { force: true })
    execFileSync('mkfifo', ['-m', '600', keys])
    // The command also holds the pipe's other end, so that its input never ends.
    const script = 'keys=$1 output=$2; shift 2; exec "$@" dashboard <>"$keys" >>"$output" 2>&1'
    hosts.spawnDashboard(['sh', '-c', script, 'sh', keys, output, ...clientOf(hosts, manager)])
  }
  const deadline = performance.now() + LINK_DEADLINE_MS
  while (performance.now() < deadline) {
    const link = /^http:.*(?=\n)/m.exec(readFileSync(output, 'utf8'))?.[0]
    if (link !== undefined) return link
    await delay(50)
  }
  throw new Error(`essaim dashboard prints no link: ${readFileSync(output, 'utf8')}`)
}

/** Returns false if no process reads the pipe. */
function pressEnter(pipe: string): boolean {
  try {
    const file = openSync(pipe, constants.O_WRONLY | constants.O_NONBLOCK)
    writeSync(file, '\n')
    closeSync(file)
    return true
  } catch {
    return false
  }
}
