/** The file system of a volume stops responding, as NFS does without its server. Here it is a stopped FUSE server. */
import assert from 'node:assert/strict'
import type { ChildProcess } from 'node:child_process'
import { mkdirSync, readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { after, before, test } from 'node:test'
import { eventually } from '../kit/cluster.ts'
import { rawTar } from '../kit/raw-tar.ts'
import { AttackedHost, TIMEOUT_MS } from './attacked-host.ts'

const host = new AttackedHost('h')
const storage = host.path('storage')
const remote = host.path('remote')
let server: ChildProcess

before(async () => {
  for (const directory of [`${storage}/part`, remote]) mkdirSync(directory, { recursive: true })
  writeFileSync(`${storage}/passwd`, 'remote:x:7:7::/:\n')
  server = host.machine.spawn('bindfs', '-f', '-o', 'attr_timeout=0,entry_timeout=0', storage, remote)
  await host.start()
  await eventually('the mount', async () => readFileSync('/proc/self/mountinfo', 'utf8').includes(remote))
  for (const Name of ['used', 'unused'])
    await host.call('POST', '/volumes/create', { Name, DriverOpts: { type: 'none', o: 'bind', device: `${remote}/.` } })
})
after(() => host.remove())

/** Returns the number of processes in which essaimd works on files. */
function jobs(): number {
  const commandOf = (pid: string): string => {
    try {
      return readFileSync(`/proc/${pid}/cmdline`, 'utf8')
    } catch {
      return ''
    }
  }
  const parent = `/proc/${host.daemon.pid}/task`
  const children = readdirSync(parent).flatMap((thread) =>
    readFileSync(`${parent}/${thread}/children`, 'utf8').split(' '),
  )
  return children.filter((pid) => commandOf(pid).includes('file-job')).length
}

test('docker cp works on a remote volume, with the same errors as on a local one', async () => {
  const id = await host.create('exec sleep 1000', { HostConfig: { Binds: ['used:/v'] } })
  const data = 'content'.repeat(300_000)
  await host.call('PUT', `/containers/${id}/archive?path=/v`, rawTar({ name: 'large', data }))
  assert.ok((await host.call('GET', `/containers/${id}/archive?path=/`)).text.includes(data))
  await host.call('POST', `/containers/${id}/start`)
  assert.ok((await host.call('GET', `/containers/${id}/archive?path=/v/large`)).text.includes(data))
  const missing = await host.daemon.call('GET', `/containers/${id}/archive?path=/v/missing`)
  assert.match(`${missing.status} ${missing.text}`, /^404 .*Could not find the file \/v\/missing/)
  await host.call('DELETE', `/containers/${id}?force=1`)
})

test('a volume that hangs stops only the calls that need its files', { timeout: TIMEOUT_MS }, async (context) => {
  const binds = { HostConfig: { Binds: ['used:/v'] } }
  const running = await host.launch('ln -s /v/passwd /etc/passwd; echo ready; exec sleep 1000', binds)
  const bystander = await host.launch('exec sleep 1000', binds)
  const part = { Type: 'volume', Source: 'used', Target: '/v', VolumeOptions: { Subpath: 'part', NoCopy: true } }
  const waiting = await Promise.all(
    [{ Mounts: [part] }, { Binds: ['unused:/v'] }, { Binds: [`${remote}/new:/v`] }].map((HostConfig) =>
      host.create('true', { HostConfig }),
    ),
  )
  const stopped = await host.create('true', { HostConfig: { Binds: ['used:/v:nocopy'] } })
  await host.printed(running, 'ready')
  server.kill('SIGSTOP')
  context.after(() => server.kill('SIGCONT'))
  const calls = [
    host.call('GET', `/containers/${running}/archive?path=/v/passwd`),
    host.call('PUT', `/containers/${running}/archive?path=/v`, rawTar({ name: 'small', data: 'x' })),
    host.call('GET', `/containers/${stopped}/archive?path=/v/passwd`),
    host.exec(running, ['true'], { User: 'remote' }),
    ...waiting.map((id) => host.call('POST', `/containers/${id}/start`)),
  ]
  const leaving = new AbortController()
  const path = `/containers/${running}/archive?path=/v/part`
  const left = assert.rejects(host.daemon.call('HEAD', path, undefined, { signal: leaving.signal }))
  await eventually('all calls to wait', async () => jobs() === calls.length + 1, TIMEOUT_MS)
  leaving.abort()
  await left
  await eventually('the end of the abandoned job', async () => jobs() === calls.length, TIMEOUT_MS)
  assert.equal((await host.exec(bystander, ['echo', 'served'])).output, 'served\n')
  await host.call('DELETE', `/containers/${bystander}?force=1`)
  assert.equal((await host.run('echo served')).output, 'served\n')
  server.kill('SIGCONT')
  await Promise.all(calls)
})
