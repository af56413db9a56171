/** A container keeps exchanging a directory with a link while essaimd reads or writes below it. */
import assert from 'node:assert/strict'
import { mkdirSync, writeFileSync } from 'node:fs'
import { after, before, test } from 'node:test'
import { rawTar } from '../kit/raw-tar.ts'
import { AttackedHost, HOST_PROGRAMS } from './attacked-host.ts'

const host = new AttackedHost('w')
const NAMES = Array.from({ length: 200 }, (_, at) => String(at))
const ROUNDS = 5
const SECRET = 'only-on-the-host'

before(async () => {
  await host.start()
  mkdirSync(host.path('outside/inner'), { recursive: true })
  for (const name of [...NAMES, SECRET]) writeFileSync(host.path(`outside/inner/${name}`), SECRET)
})
after(() => host.remove())

/** Starts a container that exchanges `/d/part` with a link to `target`, by renameat2(RENAME_EXCHANGE). */
async function swapping(target: string, setUp: string): Promise<string> {
  const swap = `syscall(${process.arch === 'x64' ? 316 : 276}, -100, $a, -100, $b, 2), select(undef, undef, undef, 1e-4)`
  const id = await host.launch(
    `mkdir -p /d/part/inner; ${setUp}; ln -s ${target} /d/link
    exec perl -e '$| = 1; print "ready"; ($a, $b) = ("/d/part", "/d/link"); ${swap} while 1'`,
    { HostConfig: { Binds: HOST_PROGRAMS } },
  )
  await host.printed(id, 'ready')
  return id
}

const READERS: Readonly<Record<string, (id: string) => Promise<string>>> = {
  'commit --pause=false': async (id) => {
    const { Id } = (await host.call('POST', `/commit?container=${id}&pause=0`)).json<{ Id: string }>()
    return (await host.run('cat /d/*/inner/*', { Image: Id })).output
  },
  export: async (id) => (await host.call('GET', `/containers/${id}/export`)).text,
  cp: async (id) => (await host.call('GET', `/containers/${id}/archive?path=/d`)).text,
  diff: async (id) => (await host.call('GET', `/containers/${id}/changes`)).text,
}

for (const [command, read] of Object.entries(READERS))
  test(`CVE-2018-15664: docker ${command} reads nothing of the host through an exchanged directory`, async (t) => {
    const id = await swapping(host.path('outside'), `cd /d/part/inner; echo mine | tee ${NAMES.join(' ')}`)
    t.after(() => host.call('DELETE', `/containers/${id}?force=1`))
    // The container's own files must be read too, or an engine that read nothing would pass.
    let sawOwnFiles = false
    for (let round = 0; round < ROUNDS || !sawOwnFiles; round += 1) {
      assert.ok(round < 20 * ROUNDS, "the container's own files were never read")
      const text = await read(id)
      assert.ok(!text.includes(SECRET))
      sawOwnFiles ||= /mine|inner\/\d/.test(text)
    }
  })

test('docker cp writes nothing through an exchanged parent directory', async (t) => {
  const id = await swapping('/private', 'mkdir -p /private/inner; chmod 700 /private/inner')
  t.after(() => host.call('DELETE', `/containers/${id}?force=1`))
  const directory = (name: string) => ({ name, type: '5', mode: 0o777 }) as const
  const files = NAMES.flatMap((name) => [
    { name: `part/inner/${name}`, data: 'x' },
    { name, data: 'x' },
  ])
  const archive = rawTar(directory('part/'), directory('part/inner/'), ...files).toString('latin1')
  // The copy may fail. It must not replace the link, which would end the attack.
  const hasCopied = async (): Promise<boolean> => (await host.exec(id, ['test', '-e', '/d/0'])).status === 0
  for (let round = 0; round < 4 * ROUNDS || !(await hasCopied()); round += 1) {
    assert.ok(round < 80 * ROUNDS, 'every copy was refused')
    await host.daemon.call('PUT', `/containers/${id}/archive?path=/d&noOverwriteDirNonDir=1`, archive)
  }
  assert.equal((await host.exec(id, ['sh', '-c', 'ls /private/inner; stat -c %a /private/inner'])).output, '700\n')
})
