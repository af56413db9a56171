/** `docker cp` sees all mounts of a stopped container, and the container cannot abuse how they are put together. */
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { mkdirSync, readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { after, before, test } from 'node:test'
import { eventually } from '../kit/cluster.ts'
import { rawTar } from '../kit/raw-tar.ts'
import { AttackedHost, type ContainerConfig } from './attacked-host.ts'

const host = new AttackedHost('sc')
before(async () => {
  // As with systemd. A mount in a copy of this namespace could then spread to the host.
  execFileSync('mount', ['--make-rshared', '/'])
  await host.start()
})
after(() => host.remove())

const binding = (...Binds: readonly string[]): ContainerConfig => ({ HostConfig: { Binds } })

function directory(name: string): string {
  mkdirSync(host.path(name), { recursive: true })
  return host.path(name)
}

async function stoppedAfter(script: string, config: ContainerConfig): Promise<string> {
  const id = await host.launch(script, config)
  assert.equal((await host.call('POST', `/containers/${id}/wait`)).json<{ StatusCode: number }>().StatusCode, 0)
  return id
}

async function put(id: string, path: string, name: string): Promise<string> {
  const archive = rawTar({ name, data: 'copied' })
  const { status, text } = await host.daemon.call('PUT', `/containers/${id}/archive?path=${path}`, archive)
  return `${status} ${text}`.trim()
}

async function get(id: string, path: string, member: string): Promise<string> {
  const { body } = await host.call('GET', `/containers/${id}/archive?path=${path}`)
  return execFileSync('tar', ['-xO', member], { input: body, encoding: 'utf8' })
}

test('docker cp reaches nested volumes from a parent directory before the first start', async () => {
  const id = await host.create('true', binding('inner:/srv/db/wal', 'outer:/srv/db', `${host.path('new')}:/srv/new`))
  for (const name of ['db/table', 'db/wal/log', 'new/file']) {
    assert.equal(await put(id, '/srv', name), '200')
    assert.equal(await get(id, '/srv', `srv/${name}`), 'copied')
  }
  assert.equal((await host.run('cat /a/table /b/log', binding('outer:/a', 'inner:/b'))).output, 'copiedcopied')
  assert.deepEqual(readdirSync(host.path('new')), ['file'])
})

test('docker cp follows a link into a volume of a stopped container', async () => {
  const id = await stoppedAfter('ln -s /v /link', binding('linked:/v'))
  assert.equal(await put(id, '/link', 'file'), '200')
  assert.equal(await get(id, '/link/file', 'file'), 'copied')
  assert.equal((await host.run('cat /v/file', binding('linked:/v'))).output, 'copied')
})

test('docker cp reads a mounted file and a mounted image, and leaves nothing mounted', async () => {
  writeFileSync(host.path('single'), 'single')
  const Mounts = [{ Type: 'image', Source: 'box:1', Target: '/in/image' }]
  const id = await host.create('true', { HostConfig: { Binds: [`${host.path('single')}:/in/file`], Mounts } })
  assert.equal(await get(id, '/in/file', 'file'), 'single')
  await host.call('HEAD', `/containers/${id}/archive?path=/in/image/bin/sh`)
  assert.match(await put(id, '/in', 'file'), /^409 .*it is a mount point/)
  const readMounts = (): string => readFileSync(`/proc/${host.daemon.pid}/mounts`, 'utf8')
  await eventually('the unmounting', async () => !new RegExp(`${id}|volume-parts`).test(readMounts()))
})

test('docker cp writes to nothing that is read-only in a stopped container', async () => {
  const fixed = directory('fixed')
  const HostConfig = { ReadonlyRootfs: true, Binds: ['open:/v', `${fixed}:/v/fixed:ro`] }
  const id = await stoppedAfter('ln -s /bin /v/link', { HostConfig })
  for (const name of ['fixed/file', 'link/file']) assert.match(await put(id, '/v', name), /read-only/)
  assert.deepEqual(readdirSync(fixed), [])
  assert.equal(await put(id, '/v', 'file'), '200')
})

test('a link above a mount point makes docker cp create nothing on the host', async () => {
  const victim = directory('victim')
  const redirect = (target: string): string => `mv /above /moved && ln -s ${target} /above`
  const outside = await stoppedAfter(redirect(victim), binding('moved:/above/v'))
  assert.equal(await put(outside, '/', 'file'), '200')
  const mounted = await stoppedAfter(redirect('/h'), binding('moved:/above/v', `${victim}:/h`))
  assert.match(await put(mounted, '/', 'file'), /^409 .*cannot mount \/above\/v/)
  assert.deepEqual(readdirSync(victim), [])
})

test('a mount point that docker cp has created does not give its owner to an empty volume', async () => {
  const id = await host.create('busybox stat -c %u /absent', binding('owned:/absent'))
  assert.equal(await put(id, '/', 'file'), '200')
  await host.run('busybox chown 7 /v', binding('owned:/v'))
  await host.call('POST', `/containers/${id}/start`)
  await host.call('POST', `/containers/${id}/wait`)
  assert.equal(await host.logs(id), '7\n')
})
