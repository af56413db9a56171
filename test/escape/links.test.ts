/** A container leaves links in mounted host directories, so that essaimd does what the container itself may not do. */
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { chmodSync, chownSync, mkdirSync, readdirSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs'
import { after, before, describe, test } from 'node:test'
import { eventually } from '../kit/cluster.ts'
import { rawTar } from '../kit/raw-tar.ts'
import { HAS_CHECKS } from '../kit/unchecked-build.ts'
import { AttackedHost, HOST_PROGRAMS, type ContainerConfig } from './attacked-host.ts'

const host = new AttackedHost('l')
/** A directory of the host that no container has mounted. */
const outside = directory('outside')
writeFileSync(`${outside}/file`, 'of the host')
before(() => host.start())
after(() => host.remove())

function directory(name: string, mode = 0o755, uid = 0): string {
  mkdirSync(host.path(name), { recursive: true })
  chmodSync(host.path(name), mode)
  chownSync(host.path(name), uid, uid)
  return host.path(name)
}

const binding = (...Binds: readonly string[]): ContainerConfig => ({ HostConfig: { Binds } })
const remove = (id: string): Promise<unknown> => host.call('DELETE', `/containers/${id}?force=1`)

const skip = !HAS_CHECKS && 'the sandbox gets the whole mounted directory, so only the checks choose among its files'

describe('docker cp', { skip }, () => {
  const status = async (method: string, id: string, path: string, name = 'copied'): Promise<number> => {
    const body = method === 'PUT' ? rawTar({ name }) : undefined
    return (await host.daemon.call(method, `/containers/${id}/archive?path=${path}`, body)).status
  }

  /** Runs the script, and then the checks: first in the running container, then in the stopped one. */
  async function afterScript(script: string, config: ContainerConfig, check: (id: string) => Promise<void>) {
    const id = await host.launch(`${script}; echo ready; exec sleep 1000`, config)
    await host.printed(id, 'ready')
    await check(id)
    await host.call('POST', `/containers/${id}/kill`)
    await host.call('POST', `/containers/${id}/wait`)
    await check(id)
    await remove(id)
  }

  for (const [who, uid, config] of [
    ['a user', 1000, { User: '1000:1000' }],
    ['root without capabilities', 0, { HostConfig: { CapDrop: ['ALL'] } }],
  ] as const) {
    test(`docker cp follows links of ${who} only to places where their owner can write`, async () => {
      const shared = directory(`cp${uid}`, 0o755, uid)
      const closed = directory(`cp${uid}/closed`, 0o700, 7)
      writeFileSync(`${closed}/secret`, '')
      const HostConfig = { ...('HostConfig' in config && config.HostConfig), Binds: [`${shared}:/h`] }
      const script = 'cd /h; mkdir own; ln -s own good; ln -s closed bad; ln -s /h/closed/new dangling'
      await afterScript(script, { ...config, HostConfig }, async (id) => {
        assert.equal(await status('PUT', id, '/h/bad'), 403)
        assert.equal(await status('PUT', id, '/h', 'bad/copied'), 403)
        assert.equal(await status('GET', id, '/h/bad/secret'), 403)
        // The client would copy to the path that this call reports.
        for (const link of ['/h/bad', '/h/dangling']) assert.equal(await status('HEAD', id, link), 403)
        assert.deepEqual(readdirSync(closed), ['secret'])
        assert.equal(await status('PUT', id, '/h/good'), 200)
        for (const path of ['/h/bad', '/h/closed/secret']) assert.equal(await status('GET', id, path), 200)
      })
    })
  }

  test('docker cp does not follow a link into a part of a host directory that is mounted read-only', async () => {
    const shared = directory('partly')
    const fixed = directory('partly/fixed')
    const script = 'cd /h; ln -s fixed bad; mkdir open; ln -s open good'
    await afterScript(script, binding(`${shared}:/h`, `${fixed}:/h/fixed:ro`), async (id) => {
      assert.notEqual(await status('PUT', id, '/h/bad'), 200)
      assert.notEqual(await status('PUT', id, '/h', 'bad/copied'), 200)
      assert.deepEqual(readdirSync(fixed), [])
      assert.equal(await status('PUT', id, '/h/good'), 200)
    })
  })
})

describe('the source of a bind mount inside a directory that a container can write to', () => {
  test('the source of a bind mount in a directory that a container can write to cannot be replaced with a link to the host, neither for a restart nor for docker cp', async () => {
    const config = binding(`${directory('self')}:/outer`, `${directory('self/inner')}:/inner`)
    const id = await host.launch(`cat /inner/file; mv /outer/inner /outer/old; ln -s ${outside} /outer/inner`, config)
    await host.call('POST', `/containers/${id}/wait`)
    assert.equal((await host.daemon.call('GET', `/containers/${id}/archive?path=/inner/file`)).status, 403)
    assert.match((await host.daemon.call('POST', `/containers/${id}/start`)).text, /leads out of/)
    await remove(id)
  })

  test('the source of a bind mount in a directory that a container can write to cannot be redirected for another container, however the directory is named', async () => {
    symlinkSync(directory('real'), host.path('alias'))
    const attacker = await host.launch(`ln -s ${outside} /outer/inner`, binding(`${host.path('alias')}:/outer`))
    await host.call('POST', `/containers/${attacker}/wait`)
    for (const source of ['real/inner', 'alias/inner', 'real/inner/file', 'real/inner/new'])
      await assert.rejects(host.run('true', binding(`${host.path(source)}:/m`)), /leads out of/)
    assert.deepEqual(readdirSync(outside), ['file'])
    await remove(attacker)
  })

  test('the source of a bind mount in a directory that a container can write to cannot be redirected to a read-only part of that directory', async () => {
    const config = binding(
      `${directory('kept')}:/outer`,
      `${directory('kept/fixed')}:/outer/fixed:ro`,
      `${directory('kept/inner')}:/inner`,
    )
    const id = await host.launch('mv /outer/inner /outer/old; ln -s fixed /outer/inner', config)
    await host.call('POST', `/containers/${id}/wait`)
    assert.match((await host.daemon.call('POST', `/containers/${id}/start`)).text, /leads out of/)
    await remove(id)
  })

  test('the source of a bind mount in a directory that a container can write to cannot be redirected if volumes bind the directories', async () => {
    for (const [Name, path] of Object.entries({ outer: 'devices', inner: 'devices/inner' }))
      await host.call('POST', '/volumes/create', {
        Name,
        DriverOpts: { type: 'none', o: 'bind', device: directory(path) },
      })
    const script = `touch /inner/made; mv /outer/inner /outer/old; ln -s ${outside} /outer/inner`
    const id = await host.launch(script, binding('outer:/outer', 'inner:/inner'))
    await host.call('POST', `/containers/${id}/wait`)
    assert.deepEqual(readdirSync(host.path('devices/old')), ['made'])
    assert.match((await host.daemon.call('POST', `/containers/${id}/start`)).text, /leads out of/)
    await remove(id)
  })

  test('the source of a bind mount in a directory that a container can write to cannot be swapped while a container starts', async () => {
    writeFileSync(`${directory('swapped/inner')}/file`, 'inside')
    symlinkSync(outside, host.path('swapped/link'))
    // Calls renameat2(RENAME_EXCHANGE) in an endless loop.
    const swap = `($a, $b) = ("/v/inner", "/v/link"); syscall(${process.arch === 'x64' ? 316 : 276}, -100, $a, -100, $b, 2) while 1`
    const attacker = await host.launch(`perl -e '${swap}'`, binding(`${host.path('swapped')}:/v`, ...HOST_PROGRAMS))
    for (let started = 0; started < 6;) {
      const id = await host.create('cat /m/file', binding(`${host.path('swapped/inner')}:/m`))
      if ((await host.daemon.call('POST', `/containers/${id}/start`)).status === 204) {
        started += 1
        await host.call('POST', `/containers/${id}/wait`)
        assert.equal(await host.logs(id), 'inside')
      }
      await remove(id)
    }
    await remove(attacker)
  })

  test('the source of a bind mount in a directory that a container can write to can be a link that stays in that directory, a file, or missing', async () => {
    writeFileSync(`${directory('certs/archive')}/1.pem`, 'certificate')
    symlinkSync('../archive/1.pem', `${directory('certs/live')}/cert.pem`)
    const certs = host.path('certs')
    const file = host.path('certs/live/cert.pem')
    const id = await host.launch(
      'cat /pem; touch /new/made',
      binding(`${certs}:/all`, `${file}:/pem:ro`, `${certs}/a/b:/new`),
    )
    await host.printed(id, 'certificate')
    await host.call('POST', `/containers/${id}/wait`)
    assert.deepEqual(readdirSync(`${certs}/a/b`), ['made'])
    await remove(id)
  })

  test("the source of a bind mount in a directory that a container can write to keeps its propagation, and the host's mounts in it", async () => {
    const mount = (...args: readonly string[]): unknown => execFileSync('mount', args)
    mount('-t', 'tmpfs', '--make-shared', 'shared', directory('spread'))
    mount('-t', 'tmpfs', 'early', directory('spread/inner/early'))
    const inner = host.path('spread/inner')
    const id = await host.launch('exec sleep 1000', binding(`${host.path('spread')}:/outer`, `${inner}:/inner:rslave`))
    mount('-t', 'tmpfs', 'late', directory('spread/inner/late'))
    assert.match(
      (await host.exec(id, ['cat', '/proc/mounts'])).output,
      /^early \/inner\/early .*^late \/inner\/late /ms,
    )
    assert.ok((await host.inspect(id)).Mounts.some(({ Source }) => Source === inner))
    await remove(id)
    const mounts = readFileSync('/proc/mounts', 'utf8')
    assert.match(mounts, /^early /m)
    assert.doesNotMatch(mounts, /volume-parts/)
  })
})

describe('a link that a removed container has left', () => {
  test('a link that a removed container has left does not lead a bind mount out of the directory, even after a restart of essaimd', async () => {
    symlinkSync(directory('left'), host.path('left-alias'))
    await host.call('POST', '/volumes/create', {
      Name: 'left',
      DriverOpts: { type: 'none', o: 'bind', device: directory('left-device') },
    })
    const script = `ln -s ${outside} /a/data; ln -s ${outside} /b/data; mkdir /a/own; ln -s own /a/inside`
    await host.run(script, binding(`${host.path('left-alias')}:/a`, 'left:/b'))
    const assertRefused = async (): Promise<void> => {
      for (const source of ['left/data', 'left-alias/data/file', 'left-device/data'])
        await assert.rejects(host.run('true', binding(`${host.path(source)}:/m`)), /leads out of/, source)
    }
    await assertRefused()
    await host.daemon.end('SIGKILL')
    await host.daemon.start()
    execFileSync('chown', ['--recursive', '--no-dereference', '1000', host.path('left')])
    await assertRefused()
    assert.equal((await host.run('touch /m/made', binding(`${host.path('left/inside')}:/m`))).status, 0)
  })

  test('a link that a removed container has left does not make a part writable that it had mounted read-only', async () => {
    await host.run('ln -s fixed /a/data', binding(`${directory('was')}:/a`, `${directory('was/fixed')}:/a/fixed:ro`))
    await assert.rejects(host.run('true', binding(`${host.path('was/data')}:/m`)), /leads out of/)
  })

  test("a link that a removed container has left becomes the user's own when the user creates it again, until a container has had the directory again", async () => {
    const shared = directory('renewed')
    const link = host.path('renewed/data')
    const read = async (): Promise<string> => {
      const id = await host.create('cat /m/file', binding(`${link}:/m:ro`))
      const { status, text } = await host.daemon.call('POST', `/containers/${id}/start`)
      if (status === 204) await host.call('POST', `/containers/${id}/wait`)
      return text + (await host.logs(id))
    }
    await host.run(`ln -s ${outside} /a/data`, binding(`${shared}:/a`))
    assert.match(await read(), /leads out of/)
    // The times of files lag behind the clock by some milliseconds.
    await eventually('the new link to be accepted', async () => {
      execFileSync('ln', ['-sfn', outside, link])
      return (await read()) === 'of the host'
    })
    await host.run(`ln -sfn ${outside} /a/data; busybox touch -h -d 2099-01-01 /a/data`, binding(`${shared}:/a`))
    assert.match(await read(), /leads out of/)
  })
})
