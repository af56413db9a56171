/** A managed plugin that has asked for no privileges attacks the host. */
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { mkdirSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import type { Reply } from '../kit/daemon-under-test.ts'
import { writeManagedPlugin } from '../kit/test-plugin.ts'
import { AttackedHost } from './attacked-host.ts'

const host = new AttackedHost('g')
before(() => host.start())
after(() => host.remove())

interface Attack {
  readonly config?: object
  /** Responds to each call. */
  readonly script?: string
  /** Adds files to the plugin's root directory. */
  readonly plant?: (root: string) => void
}

/** Creates a volume plugin. @returns the response to the request that enables it */
async function enable(name: string, { config, script = 'echo {}', plant }: Attack): Promise<Reply> {
  writeManagedPlugin(host.path(name), ['docker.volumedriver/1.0'], script, config)
  plant?.(host.path(`${name}/rootfs`))
  const archive = execFileSync('tar', ['-C', host.path(name), '-c', '.'], { maxBuffer: 64 << 20 })
  await host.call('POST', `/plugins/create?name=${name}`, archive)
  return await host.daemon.call('POST', `/plugins/${name}/enable`)
}

const remove = (name: string): Promise<Reply> => host.call('DELETE', `/plugins/${name}?force=1`)

test('a plugin cannot supply the files of /dev or /proc', async () => {
  const linkDevices = (root: string): void => {
    mkdirSync(join(root, 'own'))
    symlinkSync('own', join(root, 'dev'))
  }
  const bind = { type: 'bind', source: host.machine.directory, destination: '/proc/../dev' }
  const propagated = ['/dev', '/dev/pts', '/proc/sys'].map((propagatedMount) => ({ config: { propagatedMount } }))
  const attacks = [{ plant: linkDevices }, ...propagated, { config: { mounts: [bind] } }]
  for (const [index, attack] of attacks.entries())
    assert.match((await enable(`system${index}`, attack)).text, /a system directory/)
})

test('a plugin that the runtime refuses is reported with the reason', async () => {
  const { status, text } = await enable('refused', { config: { entrypoint: ['/missing'] } })
  assert.match(`${status} ${text}`, /^500 .*\/missing/)
})

test('a plugin cannot add mounts to the host at each start', async () => {
  const config = { propagatedMount: '/data', mounts: [{ type: 'tmpfs', destination: '/data/inner' }] }
  assert.equal((await enable('mounter', { config })).status, 200)
  assert.doesNotMatch(readFileSync('/proc/self/mountinfo', 'utf8'), /propagated-mount\/inner/)
  await remove('mounter')
})

test('a plugin cannot fill the exec root through the directory of its socket', async () => {
  const script = `head -c 8000000 /dev/zero >/run/docker/plugins/large 2>&1 || echo '{"Err": "no space"}'`
  await enable('filler', { script })
  assert.match((await host.call('GET', '/volumes')).text, /no space/)
  await remove('filler')
})

test('a plugin cannot block or break the list of volumes with its reply', async () => {
  const replies = {
    'at most 50000 items': `{"Volumes": [${'{},'.repeat(60_000)}{}]}`,
    'at most 32 levels': `{"Volumes": [{"Name": "deep", "Status": {"a": ${'['.repeat(1e5)}${']'.repeat(1e5)}}}]}`,
  }
  for (const [index, [warning, reply]] of Object.entries(replies).entries()) {
    const plant = (root: string): void => writeFileSync(join(root, 'reply'), reply)
    await enable(`lister${index}`, { script: 'head -c 1000000 /reply', plant })
    assert.match((await host.call('GET', '/volumes')).text, new RegExp(warning))
    await remove(`lister${index}`)
  }
})
