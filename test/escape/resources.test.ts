/** A container exhausts resources that it shares with the engine, or sends it endless data. */
import assert from 'node:assert/strict'
import { existsSync, readFileSync } from 'node:fs'
import { request } from 'node:http'
import { after, before, test } from 'node:test'
import { eventually } from '../kit/cluster.ts'
import { AttackedHost, HOST_PROGRAMS } from './attacked-host.ts'

const host = new AttackedHost('r')
before(() => host.start())
after(() => host.remove())

/** Asserts that the engine can still create, run and remove another container. */
async function assertServes(): Promise<void> {
  assert.equal((await host.run('echo served')).output, 'served\n')
}

/** Removes a container by force. */
const remove = (id: string): Promise<unknown> => host.call('DELETE', `/containers/${id}?force=1`)

test('containers without a limit leave process ids to the host', () => {
  const limit = ['pids/', '']
    .map((hierarchy) => `/sys/fs/cgroup/${hierarchy}${host.machine.name}/pids.max`)
    .find((file) => existsSync(file))
  assert.ok(limit !== undefined)
  assert.ok(Number(readFileSync(limit, 'utf8')) < Number(readFileSync('/proc/sys/kernel/pid_max', 'utf8')))
})

test('processes up to the limit of a container can be ended with it', async () => {
  const id = await host.launch('while :; do sleep 1000 & done', { HostConfig: { PidsLimit: 200 } })
  await eventually('the limit to be reached', async () => (await host.logs(id)).includes("can't fork"), 60_000)
  await assertServes()
  await remove(id)
})

test('writing and reading output without a newline does not block the daemon', async () => {
  const id = await host.launch("yes | tr -d '\\n' | head -c 20000000; echo; echo end; exec sleep 1000")
  await eventually(
    'the end of the line',
    async () => (await host.call('GET', `/containers/${id}/logs?stdout=1&tail=1`)).text.includes('end'),
    60_000,
  )
  await assertServes()
  await remove(id)
})

test('endless output of a health check does not block the daemon', async () => {
  const Healthcheck = { Test: ['CMD-SHELL', 'echo > /began; yes'], Interval: 1e9, Timeout: 2e9, Retries: 1 }
  const id = await host.launch('until [ -e /began ]; do sleep 1; done; echo began; exec sleep 1000', { Healthcheck })
  await host.printed(id, 'began')
  await assertServes()
  const health = await eventually(
    'the probe to fail',
    async () => {
      const { Health } = (await host.inspect(id)).State
      return Health?.Status === 'unhealthy' && Health
    },
    60_000,
  )
  assert.ok((health.Log ?? []).every(({ Output }) => Output.length < 10_000))
  await remove(id)
})

test('unread output of an exec does not block the daemon', async () => {
  const id = await host.launch('exec sleep 1000')
  const command = { Cmd: ['sh', '-c', 'echo > /began; exec yes'], AttachStdout: true }
  const { Id } = (await host.call('POST', `/containers/${id}/exec`, command)).json<{ Id: string }>()
  const headers = { 'Content-Type': 'application/json' }
  const call = request({ socketPath: host.daemon.socket, method: 'POST', path: `/exec/${Id}/start`, headers })
  call.on('error', () => undefined)
  call.on('response', (response) => response.on('error', () => undefined).pause())
  call.end('{}')
  await eventually(
    'the command to begin',
    async () => (await host.exec(id, ['test', '-e', '/began'])).status === 0,
    60_000,
  )
  await assertServes()
  call.destroy()
  await remove(id)
})

test('leases on files that the engine uses do not block it', async () => {
  const files = ['/etc/passwd', '/etc/group', '/etc/hosts', '/etc/resolv.conf', '/etc/hostname']
  // F_SETLEASE with F_WRLCK blocks every open of the file for up to 45 s.
  const lease = `$SIG{IO} = "IGNORE"; for (@ARGV) { open(my $file, "<", $_) or die; push @files, $file; fcntl($file, 1024, 1) or die $! }`
  const script = `echo root:x:0:0::/: > /etc/passwd; echo root:x:0: > /etc/group
    exec perl -e '$| = 1; ${lease} print "leased"; sleep 1000' ${files.join(' ')}`
  const id = await host.launch(script, { HostConfig: { Binds: HOST_PROGRAMS } })
  await host.printed(id, 'leased')
  // Only the runtime may block on the lease.
  const command = host.exec(id, ['true']).catch(() => undefined)
  await assertServes()
  await remove(id)
  await command
})
