/** A container exhausts resources that it shares with the engine, or sends it endless data. */
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { existsSync, readFileSync } from 'node:fs'
import { request, type ClientRequest } from 'node:http'
import { after, before, test } from 'node:test'
import { eventually } from '../kit/cluster.ts'
import { rawTar } from '../kit/raw-tar.ts'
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

function startWithoutReading(execId: string): ClientRequest {
  const headers = { 'Content-Type': 'application/json' }
  const call = request({ socketPath: host.daemon.socket, method: 'POST', path: `/exec/${execId}/start`, headers })
  call.on('error', () => undefined)
  call.on('response', (response) => response.on('error', () => undefined).pause())
  return call.end('{}')
}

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
  const call = startWithoutReading(Id)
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

test('a container whose first thread has ended can still be killed', async () => {
  const [exit, pause] = process.arch === 'x64' ? [60, 34] : [93, 73]
  const script = `use threads; threads->create(sub { syscall(${pause}, 0, 0, 0, 0) while 1 }); syscall(${exit}, 0)`
  const id = await host.launch('', { Cmd: ['perl', '-e', script], HostConfig: { Binds: HOST_PROGRAMS } })
  const { Pid } = (await host.inspect(id)).State
  await eventually('the thread to end', async () => readFileSync(`/proc/${Pid}/stat`, 'utf8').includes(') Z '), 60_000)
  await host.call('POST', `/containers/${id}/kill`)
  assert.equal((await host.inspect(id)).State.ExitCode, 137)
  await remove(id)
})

test('a container cannot take all terminals from the others', async () => {
  const id = await host.afterPerl(
    'for (1..1100) { open(my $file, "+<", "/dev/ptmx") or last; push @files, $file } print scalar @files',
  )
  assert.ok(Number.parseInt(await host.logs(id), 10) <= 1_024)
  await remove(id)
})

test('files with very long paths do not fill the memory of docker diff', async () => {
  const id = await host.afterPerl(
    'for (1..15) { mkdir "d" x 250; chdir "d" x 250 } open F, ">file"; link "file", $_ or die for 1..10000',
  )
  const { status, text } = await host.daemon.call('GET', `/containers/${id}/changes`)
  assert.match(`${status} ${text.slice(0, 100)}`, /list of changed files is longer than/)
  await remove(id)
})

test('docker cp replaces a directory of any depth with few open files', async () => {
  const id = await host.afterPerl(
    'mkdir "/deep"; chdir "/deep"; for (1..1000) { mkdir "d"; chdir "d" or die } chdir "/"',
  )
  const limit = (files: string): unknown => execFileSync('prlimit', [`--pid=${host.daemon.pid}`, `--nofile=${files}:`])
  const before = /^Max open files +(\d+)/m.exec(readFileSync(`/proc/${host.daemon.pid}/limits`, 'utf8'))?.[1] ?? ''
  limit('500')
  try {
    await host.call('PUT', `/containers/${id}/archive?path=/`, rawTar({ name: 'deep', data: 'file' }))
  } finally {
    limit(before)
  }
  assert.equal((await host.exec(id, ['cat', '/deep'])).output, 'file')
  await remove(id)
})

test('unread output in single bytes blocks its writer before it fills the memory', async () => {
  const id = await host.afterPerl('1')
  // With O_DIRECT and O_NONBLOCK, each write is a packet of its own, and `select` tells when nobody reads any more.
  const script = `fcntl(STDOUT, 4, 044001); vec($out, 1, 1) = 1;
    $count += syswrite STDOUT, "x" while $count < 200000 and select undef, $ready = $out, undef, 1;
    open F, ">/proc/1/fd/1"; print F " $count bytes"`
  const command = { Cmd: ['perl', '-e', script], AttachStdout: true }
  const { Id } = (await host.call('POST', `/containers/${id}/exec`, command)).json<{ Id: string }>()
  const call = startWithoutReading(Id)
  await host.printed(id, 'bytes')
  assert.ok(Number(/(\d+) bytes/.exec(await host.logs(id))?.[1]) < 200_000)
  call.destroy()
  await remove(id)
})

test('only the first lines of a gigantic /etc/passwd are parsed', async () => {
  const id = await host.afterPerl('open F, ">/etc/passwd"; print F "early:x:7:7", "\\n" x 1e6, "late:x:8:8"; close F')
  assert.equal((await host.exec(id, ['id', '-u'], { User: 'early' })).output, '7\n')
  await assert.rejects(host.exec(id, ['id'], { User: 'late' }), /unable to find user late/)
  await remove(id)
})

test('a directory with more names than essaimd keeps in memory is measured completely', async () => {
  const id = await host.afterPerl(
    'chdir "/v"; for (0..134999) { if ($_ % 1000) { link $file, $_ or die } else { open F, ">", $file = $_; print F "x"; close F } }',
    ['wide:/v'],
  )
  const { Volumes } = (await host.call('GET', '/system/df?type=volume')).json<{
    Volumes: { UsageData: { Size: number } }[]
  }>()
  assert.equal(Volumes[0]?.UsageData.Size, 135)
  await remove(id)
})

test('long command lines of one container do not break docker top for another', async () => {
  const forks = 'for (1..200) { defined($child = fork) or die; sleep 1000 unless $child }'
  const Cmd = ['perl', '-e', `$| = 1; ${forks} print "ready"; sleep 1000`, 'x'.repeat(100_000)]
  const attacker = await host.launch('', { Cmd, HostConfig: { Binds: HOST_PROGRAMS } })
  await host.printed(attacker, 'ready')
  const id = await host.launch('exec sleep 1000')
  // Wide lines spare the test 4,000 more processes. With a tree or a sort key, ps lists those of all containers.
  for (const args of ['aux', 'auxf', '-ef --sort pid']) {
    const reply = await host.call('GET', `/containers/${id}/top?ps_args=${encodeURIComponent(`${args} --cols 100000`)}`)
    assert.equal(reply.json<{ Processes: unknown[] }>().Processes.length, 1)
  }
  await Promise.all([remove(id), remove(attacker)])
})
