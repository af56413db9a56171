/** Runs the commands of the guides about backups on a test cluster. */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import type { BackupStatus, BackupSubject } from '../../src/shared/api-types/backups.ts'
import { eventually, ROOT, type CommandResult, type TestHost } from './cluster.ts'
import { commandsOf } from './page.ts'
import { Shell } from './shell.ts'

export const BACKUP_PAGE = commandsOf(join(ROOT, 'docs/guides/backups.md'))
export const RECOVERY_PAGE = commandsOf(join(ROOT, 'docs/guides/recovery.md'))

/** Runs shell lines with `essaim` and `docker` pointing at the host. */
export async function tryShell(host: TestHost, ...lines: readonly string[]): Promise<CommandResult> {
  using session = new Shell(host)
  return await session.try(lines.join('\n'))
}

/** Returns the output and the error output. Fails for a non-zero status. */
export async function shell(host: TestHost, ...lines: readonly string[]): Promise<string> {
  const { status, stdout, stderr } = await tryShell(host, ...lines)
  assert.equal(status, 0, `${lines.join('\n')}\n${stdout}${stderr}\n${host.log().slice(-2_000)}`)
  return (stdout + stderr).trim()
}

/** Returns the error output of lines that must fail. */
export async function failure(host: TestHost, ...lines: readonly string[]): Promise<string> {
  const { status, stdout, stderr } = await tryShell(host, ...lines)
  assert.notEqual(status, 0, `${lines.join('\n')}\n${stdout}`)
  return stderr
}

/** Waits until the cluster knows the volume, and returns the state of its backups. */
export function backupsOf(manager: TestHost, name: string): Promise<BackupSubject> {
  return eventually(`the cluster to know the volume ${name}`, async () =>
    ((await manager.api('GET', '/backups')).body as BackupStatus).Items.find(({ Name }) => Name === name),
  )
}

/** Runs a shell command in the running task of a service on the host, and repeats it until it succeeds. */
export function inTask(host: TestHost, service: string, command: string): Promise<string> {
  return eventually(`"${command}" to succeed in ${service}`, async () => {
    const id = await host.docker('ps', '--quiet', '--filter', `label=com.docker.swarm.service.name=${service}`)
    return host.docker('exec', id, 'sh', '-ec', command)
  })
}
