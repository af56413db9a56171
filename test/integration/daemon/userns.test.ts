/** With `--userns-remap`, root in a container is unprivileged on the host, and the container works as usual. */
import assert from 'node:assert/strict'
import { execFileSync, spawnSync } from 'node:child_process'
import { chmodSync, mkdirSync, readdirSync, statSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import type { ContainerInspect } from '../../../src/shared/api-types/containers.ts'
import { eventually } from '../../kit/cluster.ts'
import { Machine } from '../../kit/daemon-under-test.ts'
import { rawTar } from '../../kit/raw-tar.ts'

const FIRST = 300_000
const ACCOUNT_FILES = ['/etc/subuid', '/etc/subgid']
const machine = new Machine('u')
const daemon = machine.daemon(['--userns-remap', 'nobody'])
/** The same node without remapping. */
const plain = machine.daemon()

before(async () => {
  // The same mode as /var/lib.
  chmodSync(machine.directory, 0o711)
  // Bind mounts hide the machine's own files in this test's mount namespace.
  writeFileSync(join(machine.directory, 'subordinate'), `somebody:100000:65536\nnobody:${FIRST}:65536\n`)
  for (const file of ACCOUNT_FILES) execFileSync('mount', ['--bind', join(machine.directory, 'subordinate'), file])
  await daemon.start()
  await daemon.importBox([
    'sh',
    'sleep',
    'cat',
    'id',
    'ls',
    'stat',
    'touch',
    'chown',
    'mkdir',
    'nc',
    'ip',
    'grep',
    'echo',
    'tar',
    'head',
    'ln',
  ])
})
after(async () => {
  for (const file of ACCOUNT_FILES) execFileSync('umount', [file])
  await machine.remove()
})

async function create(script: string, config: object = {}, on = daemon): Promise<string> {
  const reply = await on.call('POST', '/containers/create', {
    Image: 'box:1',
    Cmd: ['sh', '-c', script],
    Tty: true,
    ...config,
  })
  assert.equal(reply.status, 201, reply.text)
  const { Id } = reply.json<{ Id: string }>()
  const started = await on.call('POST', `/containers/${Id}/start`)
  assert.equal(started.status, 204, started.text)
  return Id
}

async function printed(script: string, config: object = {}, on = daemon): Promise<string> {
  const id = await create(script, config, on)
  await on.call('POST', `/containers/${id}/wait`)
  return (await on.call('GET', `/containers/${id}/logs?stdout=1`)).text.replaceAll('\r', '')
}

test("a mounted image belongs to the container's root", async () => {
  const HostConfig = { Mounts: [{ Type: 'image', Source: 'box:1', Target: '/image' }] }
  assert.equal(await printed('stat -c %u /image /image/bin/busybox', { HostConfig }), '0\n0\n')
})

const pidOf = async (id: string): Promise<number> =>
  (await daemon.call('GET', `/containers/${id}/json`)).json<ContainerInspect>().State.Pid

test("the container's root owns its files and network, and is unprivileged on the host", async () => {
  const id = await create('echo ready; exec sleep 1000', { WorkingDir: '/made/here' })
  assert.equal(statSync(`/proc/${await pidOf(id)}`).uid, FIRST)
  const escaped = spawnSync(
    'setpriv',
    [`--reuid=${FIRST}`, `--regid=${FIRST}`, '--clear-groups', 'ls', join(daemon.directory, 'exec/mapped')],
    { encoding: 'utf8' },
  )
  assert.match(escaped.stderr, /Permission denied/)
  const script = `id -u; stat -c '%u %g' / /bin/sh /made/here /etc/hosts; touch /new && chown 33:34 /new && stat -c '%u %g' /new; echo 1.2.3.4 more >> /etc/hosts && echo written
    ip link set lo down && ip link set lo up && echo ruled; grep -c eth0 /proc/net/dev; ls -1 /sys/class/net; echo loud > /dev/stderr`
  assert.equal(
    await printed(script, { WorkingDir: '/made/here', HostConfig: { CapAdd: ['NET_ADMIN'] } }),
    `0\n${'0 0\n'.repeat(4)}33 34\nwritten\nruled\n1\neth0\nlo\nloud\n`,
  )
  assert.equal(await printed('nc -l -p 80 -e true & sleep 0.2; nc 127.0.0.1 80 && id -u', { User: '1000' }), '1000\n')
})

/** Returns the names and owners in an archive from the daemon. */
const listed = (path: string): string =>
  execFileSync(
    'sh',
    [
      '-c',
      `curl --silent --fail --unix-socket "$0" "http://engine$1" | tar -tv --numeric-owner | awk '{ print $2, $6 }'`,
      daemon.socket,
      path,
    ],
    { encoding: 'utf8' },
  )

test("CVE-2021-21284: the host's user that is root in containers can change no file of the daemon", () => {
  const paths = [`${daemon.directory}/data`, `${daemon.directory}/exec`]
    .map((directory) => spawnSync('find', [directory, '-xdev', '-not', '-type', 'l'], { encoding: 'utf8' }).stdout)
    .join('')
  assert.ok(paths.includes(`${daemon.directory}/data/containers`))
  const tries = 'while IFS= read -r path; do if [ -w "$path" ]; then echo "$path"; fi; done'
  const remapped = [`--reuid=${FIRST}`, `--regid=${FIRST}`, '--clear-groups']
  const writable = execFileSync('setpriv', [...remapped, 'sh', '-c', tries], { input: paths, encoding: 'utf8' })
  assert.equal(writable, '')
})

test("with runc too, the container's root owns its files and is unprivileged on the host", async () => {
  assert.equal(
    await printed("touch /new && stat -c '%u' /new /etc/hosts; ip link set lo down && echo ruled", {
      HostConfig: { Runtime: 'runc', CapAdd: ['NET_ADMIN'] },
    }),
    '0\n0\nruled\n',
  )
})

test("the container's user owns the secrets of its service", async () => {
  const call = async (path: string, body: object): Promise<string> => {
    const reply = await daemon.call('POST', path, body)
    assert.ok(reply.status < 300, reply.text)
    return reply.text
  }
  await call('/swarm/init', { ListenAddr: '127.0.0.1:2377', AdvertiseAddr: '127.0.0.1:2377' })
  const { ID: id } = JSON.parse(
    await call('/secrets/create', { Name: 'key', Data: Buffer.from('hidden').toString('base64') }),
  ) as { ID: string }
  const File = { Name: 'key', UID: '33', GID: '34', Mode: 0o400 }
  const ContainerSpec = {
    Image: 'box:1',
    Command: ['sh', '-c', "stat -c '%u %g %a' /run/secrets/key; cat /run/secrets/key; exec sleep 1000"],
    User: '33:34',
    Secrets: [{ SecretID: id, SecretName: 'key', File }],
  }
  await call('/services/create', { Name: 'keeper', TaskTemplate: { ContainerSpec } })
  await eventually(
    'the service to read its secret',
    async () =>
      (await daemon.call('GET', '/services/keeper/logs?stdout=1')).text.includes('33 34 400') &&
      (await daemon.call('GET', '/services/keeper/logs?stdout=1')).text.includes('hidden'),
  )
  assert.equal((await daemon.call('POST', '/swarm/leave?force=1')).status, 200)
})

test("a link of the container's root does not lead docker cp to files of the host's root", async () => {
  const shared = join(machine.directory, 'linked')
  const inner = join(machine.directory, 'linked/inner')
  mkdirSync(inner, { recursive: true })
  const script = 'mkdir /v/app; chown 33 /v/app; ln -s /v/app /good; ln -s /h /bad; echo ready; exec sleep 1000'
  const id = await create(script, { HostConfig: { Binds: [`${shared}:/h`, `${inner}:/inner`, 'linked:/v'] } })
  await eventually('the links', async () =>
    (await daemon.call('GET', `/containers/${id}/logs?stdout=1`)).text.includes('ready'),
  )
  const put = async (path: string): Promise<number> =>
    (await daemon.call('PUT', `/containers/${id}/archive?path=${path}`, rawTar({ name: 'copied' }))).status
  assert.deepEqual([await put('/good'), await put('/bad'), await put('/inner')], [200, 403, 200])
  assert.deepEqual(readdirSync(shared), ['inner'])
  await daemon.call('DELETE', `/containers/${id}?force=1`)
})

test('files have the owners that the container sees, wherever they are looked at', async () => {
  const id = await create('mkdir /srv && touch /srv/web && chown 33:34 /srv/web && echo ready; exec sleep 1000')
  while (!(await daemon.call('GET', `/containers/${id}/logs?stdout=1`)).text.includes('ready')) continue
  mkdirSync(join(machine.directory, 'sent'))
  writeFileSync(join(machine.directory, 'sent/file'), 'sent')
  const put = (path: string): string =>
    execFileSync(
      'sh',
      [
        '-c',
        'tar -C "$0/sent" --owner=33 --group=34 -c file | curl --silent --fail --unix-socket "$1" -X PUT --data-binary @- "http://engine$2"',
        machine.directory,
        daemon.socket,
        `/containers/${id}/archive?path=${path}`,
      ],
      { encoding: 'utf8' },
    )
  const foreign = rawTar({ name: 'foreign', data: 'x', pax: { uid: '1500000000', gid: '20' } })
  assert.equal((await daemon.call('PUT', `/containers/${id}/archive?path=/`, foreign)).status, 200)
  assert.equal(listed(`/containers/${id}/archive?path=/foreign`), '0/20 foreign\n')
  assert.equal((await daemon.call('PUT', `/containers/${id}/archive?path=/dev`, foreign)).status, 200)
  put('/srv')
  assert.equal(listed(`/containers/${id}/archive?path=/srv`), '0/0 srv/\n33/34 srv/file\n33/34 srv/web\n')
  assert.match(listed(`/containers/${id}/export`), /^33\/34 srv\/file$/m)
  const committed = await daemon.call('POST', `/commit?container=${id}&repo=committed`)
  assert.equal(committed.status, 201)
  await daemon.call('POST', `/containers/${id}/stop?t=0`)
  put('/')
  assert.equal(listed(`/containers/${id}/archive?path=/file`), '33/34 file\n')
  assert.match(listed(`/containers/${id}/export`), /^33\/34 srv\/file$/m)
  assert.equal(await printed("stat -c '%u %g' /srv/file /srv", { Image: 'committed' }), '33 34\n0 0\n')
})

test('volumes have the same owners with and without remapping; bind mounts are not remapped', async () => {
  const own = { HostConfig: { Binds: ['shared:/srv', 'empty:/none'] } }
  const hosts = { HostConfig: { ...own.HostConfig, UsernsMode: 'host', Privileged: true } }
  assert.equal(
    await printed("touch /none/a && chown 33 /none/a; stat -c '%u' /srv /none /none/a", { Image: 'committed', ...own }),
    '0\n0\n33\n',
  )
  assert.equal(
    await printed(
      "touch /none/b; stat -c '%u' /srv/file /none/a; head -n 1 /proc/self/uid_map | grep -c 4294967295",
      hosts,
    ),
    '33\n33\n1\n',
  )
  assert.equal(
    await printed("stat -c '%u' /srv/file /none/b && touch /none/b && echo written", own),
    '33\n0\nwritten\n',
  )
  await printed('mkdir /none/part; touch /none/part/a; chown 33 /none/part/a', own)
  const part = { Type: 'volume', Source: 'empty', Target: '/part', VolumeOptions: { Subpath: 'part' } }
  assert.equal(
    await printed("touch /part/b; stat -c '%u' /part/a /part/b", { HostConfig: { Mounts: [part] } }),
    '33\n0\n',
  )
  assert.equal(
    await printed("touch /new/x && stat -c '%u' /new", { HostConfig: { Binds: [`${machine.directory}/made:/new`] } }),
    '0\n',
  )
  mkdirSync(join(machine.directory, 'theirs'))
  assert.match(
    await printed("stat -c '%u' /h; touch /h/x", { HostConfig: { Binds: [`${machine.directory}/theirs:/h`] } }),
    /^65534\n.*Permission denied/,
  )
})

test('builds run remapped, and the image has the owners from the Dockerfile', async () => {
  const context = join(machine.directory, 'context')
  mkdirSync(context)
  writeFileSync(join(context, 'secret'), 'of root', { mode: 0o600 })
  const writes = "touch /m/x && stat -c '%u %a' /m/secret /m/x && cat /m/secret"
  const lines = [
    ...[
      'FROM box:1 AS first',
      'COPY --chown=33:34 secret /secret',
      'FROM box:1',
      'COPY secret /m/secret',
      'RUN mkdir /made && chown 5 /made',
    ],
    ...[
      'RUN --mount=type=cache,target=/m touch /m/kept && chown 7 /m/kept',
      "RUN --mount=type=cache,target=/m stat -c '%u' /m/kept",
    ],
    ...[
      `RUN --mount=type=bind,target=/m,rw ${writes}`,
      `RUN --mount=type=bind,from=first,target=/m,rw ${writes}`,
      'RUN --mount=type=bind,from=first,target=/m cat /m/secret',
    ],
  ]
  writeFileSync(join(context, 'Dockerfile'), lines.join('\n'))
  const script =
    'tar -C "$0" -c . | curl --silent --fail --unix-socket "$1" -X POST -H "Content-Type: application/x-tar" --data-binary @- "http://engine/build?t=built"'
  const said = execFileSync('sh', ['-c', script, context, daemon.socket], { encoding: 'utf8' })
  const output = said
    .split('\n')
    .filter(Boolean)
    .map((line) => (JSON.parse(line) as { stream?: string; error?: string }).stream ?? line)
    .join('')
  assert.match(output, /\n7\n[^]*\n0 600\n0 644\nof root[^]*\n33 600\n0 644\nof root[^]*Successfully tagged built/)
  assert.equal(await printed("stat -c '%u %g' /m/secret /made", { Image: 'built' }), '0 0\n5 0\n')
})

test('a volume is not filled with files whose owner is beyond the range, and the error says what to do', async () => {
  const id = await create('mkdir /high; touch /high/file; chown 70000 /high/file', {
    HostConfig: { UsernsMode: 'host' },
  })
  await daemon.call('POST', `/containers/${id}/wait`)
  await daemon.call('POST', `/commit?container=${id}&repo=high`)
  await assert.rejects(create('true', { Image: 'high', HostConfig: { Binds: ['high:/high'] } }), /use a lower id/)
})

test('access to the host must be requested explicitly', async () => {
  for (const [hostConfig, message] of [
    [{ Privileged: true }, /privileged mode is incompatible with user namespaces/],
    [{ NetworkMode: 'host' }, /cannot share the host's network namespace/],
    [{ PidMode: 'host' }, /cannot share the host's PID namespace/],
  ] as const) {
    const reply = await daemon.call('POST', '/containers/create', {
      Image: 'box:1',
      Cmd: ['true'],
      HostConfig: hostConfig,
    })
    assert.equal(reply.status, 400)
    assert.match(reply.text, message)
  }
  assert.match((await daemon.call('GET', '/info')).text, /"name=userns"/)
})

test('existing containers work after remapping is turned off or on', async () => {
  const kept = await create('touch /mine; exec sleep 1000', { HostConfig: { PortBindings: { '80/tcp': [{}] } } })
  const pid = await pidOf(kept)
  await daemon.end()
  await plain.start()
  const inspected = (await plain.call('GET', `/containers/${kept}/json`)).json<ContainerInspect>()
  assert.deepEqual([inspected.State.Running, inspected.State.Pid], [true, pid])
  assert.equal(listed(`/containers/${kept}/archive?path=/mine`), '0/0 mine\n')
  const before = await create("stat -c '%u' /; touch /mine", {}, plain)
  await plain.call('POST', `/containers/${kept}/restart?t=0`)
  await plain.end()
  await daemon.start()
  await daemon.call('POST', `/containers/${before}/start`)
  await daemon.call('POST', `/containers/${before}/wait`)
  assert.equal((await daemon.call('GET', `/containers/${before}/logs?stdout=1`)).text, '0\r\n0\r\n')
})
