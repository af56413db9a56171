/** Tries published attacks on `docker cp` and on mount points. The test names contain the advisories. */
import assert from 'node:assert/strict'
import { execFileSync, spawnSync } from 'node:child_process'
import { mkdirSync, mkdtempSync, readdirSync, readFileSync, statSync, symlinkSync, writeFileSync } from 'node:fs'
import { after, before, test } from 'node:test'
import { rawTar, type RawMember } from '../kit/raw-tar.ts'
import { AttackedHost, HOST_PROGRAMS, RUNTIME } from './attacked-host.ts'

const host = new AttackedHost('c')
const ESSAIM = new URL('../../bin/essaim', import.meta.url).pathname
/** A directory of the host that no container may change. */
const victim = host.path('victim')
const ROUNDS = 40

before(async () => {
  mkdirSync(victim, { mode: 0o700 })
  writeFileSync(`${victim}/secret`, 'of the host', { mode: 0o600 })
  await host.start()
})
after(() => host.remove())

function assertHostUntouched(): void {
  const modes = [victim, `${victim}/secret`].map((path) => statSync(path).mode & 0o7777)
  assert.deepEqual(
    [readdirSync(victim), readFileSync(`${victim}/secret`, 'utf8'), modes],
    [['secret'], 'of the host', [0o700, 0o600]],
  )
}

/** Copies into a container. Returns false if the copy is refused, which is a safe response to an attack. */
const put = async (id: string, path: string, ...members: readonly RawMember[]): Promise<boolean> =>
  (await host.daemon.call('PUT', `/containers/${id}/archive?path=${path}`, rawTar(...members))).status === 200

/**
 * Repeats an attempt that races with the container, until both outcomes were seen. An engine that refused everything,
 * or a container that exchanged nothing, would otherwise pass.
 */
async function race(attempt: (round: number) => Promise<boolean>): Promise<void> {
  const outcomes = new Set<boolean>()
  for (let round = 0; round < ROUNDS || outcomes.size < 2; round += 1) {
    assert.ok(round < 20 * ROUNDS, `every attempt was ${outcomes.has(true) ? 'accepted' : 'refused'}`)
    outcomes.add(await attempt(round))
  }
}

const remove = (id: string): Promise<unknown> => host.call('DELETE', `/containers/${id}?force=1`)

/** Starts a container that keeps exchanging two paths, by renameat2(RENAME_EXCHANGE). */
async function swapping(setUp: string, one: string, other: string, ...binds: readonly string[]): Promise<string> {
  const swap = `syscall(${process.arch === 'x64' ? 316 : 276}, -100, $a, -100, $b, 2), select(undef, undef, undef, 1e-4)`
  const id = await host.launch(
    `${setUp}; exec perl -e '$| = 1; print "ready"; ($a, $b) = ("${one}", "${other}"); ${swap} while 1'`,
    { HostConfig: { Binds: [...binds, ...HOST_PROGRAMS] } },
  )
  await host.printed(id, 'ready')
  return id
}

test('CVE-2021-41089: docker cp changes no mode of a host file through a link', async () => {
  const links = `mkdir /d; ln -s ${victim} /d/directory; ln -s ${victim}/secret /d/file`
  const archives: readonly (readonly RawMember[])[] = [
    [{ name: 'second', type: '1', link: 'file', mode: 0o777 }],
    [{ name: 'third', type: '1', link: 'directory/secret', mode: 0o777 }],
    [{ name: 'directory/.', type: '5', mode: 0o777 }],
    [{ name: 'directory/', type: '5', mode: 0o777 }],
    [{ name: 'file', data: 'x', mode: 0o777 }],
  ]
  for (const isRunning of [true, false]) {
    const id = await host.launch(`${links}; echo ready; ${isRunning ? 'exec sleep 1000' : ''}`)
    await (isRunning ? host.printed(id, 'ready') : host.call('POST', `/containers/${id}/wait`))
    for (const archive of archives) await put(id, '/d', ...archive)
    assert.ok(await put(id, '/d', { name: 'harmless', data: 'x' }))
    assertHostUntouched()
    await remove(id)
  }
})

test('CVE-2026-41568, CVE-2026-42306: the directory above a mount is exchanged with a link during docker cp', async () => {
  const id = await swapping(`ln -s ${victim} /link`, '/above', '/link', 'own:/above/secret', 'other:/above/new')
  await race(async () => {
    for (const path of ['/', '/above/secret']) await put(id, path, { name: 'copied', data: 'x' })
    const { text } = await host.daemon.call('GET', `/containers/${id}/archive?path=/above/secret`)
    assert.doesNotMatch(text, /of the host/)
    return put(id, '/above/new', { name: 'copied', data: 'x' })
  })
  assertHostUntouched()
  assert.ok(!readFileSync(`/proc/${host.daemon.pid}/mounts`, 'utf8').includes(victim))
  await remove(id)
})

test('CVE-2026-135124: a read-only mount stays so while the directory above it is exchanged during docker cp', async () => {
  const id = await swapping('mkdir -p /other/fixed', '/above', '/other', `${victim}:/above/fixed:ro`)
  await race(async () => {
    for (const path of ['/above', '/other']) await put(id, path, { name: 'fixed/copied', data: 'x' })
    await put(id, '/above/fixed', { name: 'copied', data: 'x' })
    return put(id, '/other/fixed', { name: 'copied', data: 'x' })
  })
  assertHostUntouched()
  await remove(id)
})

test('CVE-2026-17106: essaim cp does not write through a link that it has copied out of the container', async () => {
  const id = await host.launch(`mkdir /d; ln -s ${victim} /d/part; echo ready; exec sleep 1000`)
  await host.printed(id, 'ready')
  const copy = (): unknown =>
    execFileSync(ESSAIM, ['--host', `unix://${host.daemon.socket}`, 'cp', `${id}:/d/.`, host.path('copy')])
  copy()
  await host.exec(id, ['sh', '-c', 'rm /d/part; mkdir /d/part; echo x > /d/part/secret'])
  copy()
  assertHostUntouched()
  assert.equal(readFileSync(host.path('copy/part/secret'), 'utf8'), 'x\n')
  await remove(id)
})

for (const [which, first, second] of [
  ['in place of the whole directory', `ln -s ${victim} /d`, 'mkdir /d; echo x > /d/secret'],
  [
    'whose name differs only in characters that tar drops',
    `mkdir /d; ln -s ${victim} /d/part`,
    `mkdir -p /d/part\u{E0001}; echo x > /d/part\u{E0001}/secret${'\u{E0001}'.repeat(26)}`,
  ],
] as const)
  test(`essaim cp does not write through a link of an earlier copy ${which}`, async () => {
    const id = await host.launch(`${first}; echo ready; exec sleep 1000`)
    await host.printed(id, 'ready')
    const target = mkdtempSync(host.path('twice-'))
    const args = ['--host', `unix://${host.daemon.socket}`, 'cp', `${id}:/d`, target]
    const copy = () => spawnSync(ESSAIM, args, { encoding: 'utf8', env: { ...process.env, LC_ALL: 'C' } })
    assert.equal(copy().status, 0)
    await host.exec(id, ['sh', '-c', `rm -r /d; ${second}`])
    const { status, stderr } = copy()
    assertHostUntouched()
    assert.ok(status === 0 || stderr.includes('cannot overwrite the link'), stderr)
    await remove(id)
  })

test('CVE-2024-45310: a directory of a shared volume is exchanged with a link while a mount point is made in it', async () => {
  const attacker = await swapping(`mkdir /v/part; ln -s ${victim} /v/link`, '/v/part', '/v/link', 'shared:/v')
  await host.importImage('linked:1', (tree) => symlinkSync('/v/part', `${tree}/alias`))
  let started = 0
  for (let round = 0; round < ROUNDS; round += 1) {
    const Binds = ['shared:/v', `inner:${round % 2 === 0 ? '/v/part' : '/alias'}/${round}`]
    const id = await host.create('true', { Image: 'linked:1', HostConfig: { Binds } })
    const { status, text } = await host.daemon.call('POST', `/containers/${id}/start`)
    if (status === 204) started += 1
    else if (RUNTIME !== 'crun') assert.match(text, /runc/)
    await remove(id)
  }
  // With runc, the engine refuses such mounts. With crun, they must meet the race.
  if (RUNTIME === 'crun') assert.ok(started > 0)
  assertHostUntouched()
  // Every runtime may share a volume without a mount inside, and mount inside a volume that is not shared.
  await host.run('true', { HostConfig: { Binds: ['shared:/v', 'inner:/beside'] } })
  // Compose files often give several services `.:/app` and `/app/node_modules`.
  if (RUNTIME === 'crun') await host.run('true', { HostConfig: { Binds: ['shared:/v', 'inner:/v/modules'] } })
  await remove(attacker)
  await host.run('true', { HostConfig: { Binds: ['shared:/v', 'inner:/v/inside'] } })
})
