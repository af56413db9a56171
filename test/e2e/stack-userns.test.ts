/** Root in a contained stack is nobody on the host, and the stack does not notice it, with crun and with runc. */
import assert from 'node:assert/strict'
import { statSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import { eventually, TestCluster, type TestHost } from '../kit/cluster.ts'
import { rawTar } from '../kit/raw-tar.ts'
import { TestUsers } from '../kit/users.ts'

const DOCKERFILE = `
FROM app:1 AS first
RUN mkdir /seed && echo seed >/seed/file && busybox chown -R 197609:34 /seed
ADD special.tar /
FROM first
RUN --mount=type=cache,target=/cache --mount=from=first,source=/seed,target=/old,rw --mount=source=settings,target=/one \\
  echo >/cache/x && echo >/old/x && busybox stat -c %u /old/file /one >/owners && cat /proc/self/uid_map >/built-with
RUN --mount=type=cache,target=/cache,from=first,source=/seed echo >>/cache/file && [ $(busybox stat -c %u /cache/file) = 197609 ]
`
const COMPOSE = `
services:
  web:
    build: .
    entrypoint: [sh, -c, 'echo started >/dev/stderr && exec httpd -f -h /seed']
    healthcheck: { test: 'wget -qO- 127.0.0.1/file', interval: 200ms, retries: 50 }
    stop_grace_period: 100ms
    read_only: true
    sysctls: { net.core.somaxconn: 1024, net.ipv4.tcp_keepalive_time: 777, net.ipv4.ping_group_range: 0 2147483647 }
    ulimits: { nofile: 2000 }
    ports: ['80']
    tmpfs: [/scratch]
    secrets: [{ source: token, uid: '33', mode: 0o400 }]
    configs: [{ source: script, target: /script, mode: 0o555 }]
    volumes:
      - data:/seed
      - data:/reader:ro
      - special:/special
      - memory:/memory
      - /etc/localtime:/etc/localtime:ro
      - ./settings:/settings:ro
      - { type: volume, source: parts, target: /part, volume: { subpath: a/b } }
    deploy: { update_config: { monitor: 1ms }, resources: { limits: { memory: 64m } } }
volumes: { data: {}, parts: {}, special: {}, memory: { driver_opts: { type: tmpfs, device: tmpfs, o: 'uid=33,mode=700' } } }
secrets: { token: { file: token } }
configs: { script: { file: script } }
`
const WITH_EXTERNAL = `
services:
  web:
    image: app:1
    healthcheck: { disable: true }
    stop_grace_period: 100ms
    volumes: ['outside:/outside']
    deploy: { update_config: { monitor: 1ms } }
volumes: { outside: { external: true } }
`
const WITH_HIGH_OWNER = `
services:
  web: { image: 'high:1', entrypoint: ['true'], volumes: [/high], deploy: { restart_policy: { condition: none } } }
`
/** CAP_NET_BIND_SERVICE, as `setcap` writes it. */
const CAPABILITY = '\x01\0\0\x02\0\x04'.padEnd(20, '\0')
const SPECIAL_FILES = rawTar(
  { name: 'special/dev/disk', type: '4' },
  {
    name: 'special/program',
    data: 'x',
    mode: 0o4700,
    pax: { uid: '65534', 'SCHILY.xattr.security.capability': CAPABILITY },
  },
  { name: 'high/file', pax: { uid: '2000000' } },
)
let cluster: TestCluster
let users: TestUsers
let m1: TestHost

before(async () => {
  cluster = await TestCluster.start({ name: 'e2uns', hosts: ['m1'] })
  m1 = cluster.host('m1')
  // A hardened /var has these options, which nobody in a user namespace may clear.
  await m1.killDaemon('SIGTERM')
  await m1.host.run(['mount', '--bind', '-o', 'nodev,nosuid,noatime', m1.dataRoot, m1.dataRoot])
  await m1.startDaemon()
  users = new TestUsers(cluster, m1)
  await Promise.all([cluster.formSwarm(['m1']), cluster.importDemoImage('app:1')])
  users.write('compose.yaml', COMPOSE)
  users.write('external.yaml', WITH_EXTERNAL)
  users.write('high.yaml', WITH_HIGH_OWNER)
  users.write('Dockerfile', DOCKERFILE)
  users.write('script', '#!/bin/sh\ncat /proc/1/uid_map >/dev/stdout\n')
  users.write('special.tar', SPECIAL_FILES)
  users.write('token', 'sesame\n')
  users.write('settings', 'shipped\n')
})
after(async () => {
  users[Symbol.dispose]()
  await cluster[Symbol.asyncDispose]()
})

const run = (script: string): Promise<string> => users.run('local', script)
const containerOf = (stack: string): Promise<string> => m1.docker('ps', '--quiet', '--filter', `name=${stack}_web.1`)
const inside = async (stack: string, script: string): Promise<string> =>
  m1.docker('exec', await containerOf(stack), 'sh', '-ec', script)
const parseHostId = (uidMap: string): number => Number(uidMap.trim().split(/\s+/)[1])
const hostIdOf = async (stack: string): Promise<number> => parseHostId(await inside(stack, 'cat /proc/1/uid_map'))
const ownerOnDisk = (volume: string, path: string): number =>
  statSync(join(m1.dataRoot, 'volumes', volume, '_data', path)).uid

async function restart(...flags: readonly string[]): Promise<void> {
  await m1.killDaemon('SIGKILL')
  await m1.startDaemon(flags)
  await eventually('the node to be ready', async () => (await m1.tryDocker('node', 'ls')).stdout.includes('Ready'))
}

// Each stack is named after its runtime.
for (const stack of ['crun', 'runc']) {
  test(`with ${stack}, the tasks, builds and runs of a stack have its ids`, async () => {
    if (stack === 'runc') await restart('--default-runtime', 'runc')
    await run(`essaim stack deploy ${stack}`)
    const first = await hostIdOf(stack)
    assert.ok(first >= 2 ** 30)
    assert.equal(parseHostId(await inside(stack, 'cat /built-with')), first)
    assert.equal(parseHostId(await run(`essaim stack run --user 33 --entrypoint env ${stack} web /script`)), first)
    for (const flag of ['--user=33', '--tty'])
      assert.equal(parseHostId(await m1.docker('exec', flag, await containerOf(stack), '/script')), first)
    assert.equal(await m1.docker('inspect', '--format', '{{.HostConfig.Runtime}}', await containerOf(stack)), stack)
  })

  test(`with ${stack}, files have the same owners in the container, on the disk and in docker cp`, async () => {
    const paths = '/ /seed/file /seed/new /part/new /scratch/new /settings /run/secrets/token'
    const script = `for each in seed part scratch; do echo >/$each/new; done; echo $(busybox stat -c %u ${paths})`
    assert.equal(await inside(stack, script), '0 197609 0 0 0 0 33')
    assert.equal(await inside(stack, 'cat /owners /settings /run/secrets/token'), '197609\n0\nshipped\nsesame')
    const id = await containerOf(stack)
    await run(`docker cp settings ${id}:/seed/copied`)
    assert.match(await run(`docker cp ${id}:/seed/file - | tar -tv --numeric-owner`), / 197609\/34 /)
    const owners = ['file', 'new', 'copied'].map((name) => ownerOnDisk(`${stack}_data`, name))
    assert.deepEqual([...owners, ownerOnDisk(`${stack}_parts`, 'a')], [197_609, 0, 0, 0])
  })

  test(`with ${stack}, a container has its settings, and no more privileges than before`, async () => {
    const memory = 'cat /sys/fs/cgroup/memory.max || cat /sys/fs/cgroup/memory/memory.limit_in_bytes'
    const settings = `cat /proc/sys/net/ipv4/tcp_keepalive_time >/dev/stdout; ulimit -n; ${memory}`
    assert.equal(await inside(stack, settings), `777\n2000\n${64 << 20}`)
    assert.match(await inside(stack, 'echo /sys/class/net/*'), /^(\S+\/eth\d )+\S+\/lo$/)
    for (const path of ['/new', '/reader/new', '/settings', '/run/secrets/token'])
      await assert.rejects(inside(stack, `echo >${path}`), /Read-only file system/)
    await assert.rejects(inside(stack, 'busybox unshare --user true'), /Operation not permitted/)
  })
}

test("a tmpfs volume has the stack's owners, and the node's time zone keeps the host's", async () => {
  const script =
    'echo >/memory/file; cat /etc/localtime >/dev/null; busybox stat -c %u /memory /memory/file /etc/localtime'
  for (const stack of ['crun', 'runc']) assert.equal(await inside(stack, script), '33\n0\n65534')
})

test('a new volume gets the devices, setuid bits and capabilities of the image', async () => {
  const directory = join(m1.dataRoot, 'volumes/crun_special/_data')
  assert.ok(statSync(join(directory, 'dev/disk')).isBlockDevice())
  assert.equal(await run(`stat -c '%a %u' ${directory}/program`), '4700 65534')
  assert.ok((await run(`tar --xattrs -cC ${directory} program`)).includes(CAPABILITY))
})

test("docker cp has the privileges of the stack's root, and not those of the host's", async () => {
  const id = await containerOf('crun')
  await run(`docker cp settings ${id}:/scratch/copied`)
  assert.equal(await inside('crun', 'busybox stat -c %u /scratch/copied; cat /scratch/copied'), '0\nshipped')
  assert.match(
    await run(`docker cp ${id}:/ - >all.tar && tar -tf all.tar && rm all.tar`),
    /secrets\/token.*special\/program/s,
  )
  await run(`docker cp - ${id}:/seed <special.tar`)
  await assert.rejects(
    inside('crun', 'test -b /seed/special/dev/disk && cat /seed/special/dev/disk'),
    /not permitted|denied/,
  )
})

test("a process that has escaped from its container reaches neither the node's files nor another stack", async () => {
  const first = await hostIdOf('crun')
  assert.notEqual(await hostIdOf('runc'), first)
  const other = await m1.docker('inspect', '--format', '{{.State.Pid}} {{.Id}}', await containerOf('runc'))
  const [pid, id] = other.split(' ')
  const escaped = ['setpriv', `--reuid=${first}`, `--regid=${first}`, '--clear-groups']
  const paths = [
    `${m1.dataRoot}/volumes`,
    `/proc/${pid}/root/`,
    `/run/essaimd/roots/${id}/root`,
    '/run/essaimd/mapped/.',
  ]
  for (const path of paths) {
    await m1.host.run(['stat', path])
    await assert.rejects(m1.host.run([...escaped, 'stat', path]), /Permission denied/)
  }
  assert.doesNotMatch(await m1.host.run(['findmnt', '--raw', '--output', 'TARGET']), /essaimd\/(mapped|roots)/)
})

test('docker cp works on a stopped task', async () => {
  const id = await containerOf('runc')
  await run(`docker stop ${id} && docker cp settings ${id}:/part/late`)
  assert.equal(ownerOnDisk('runc_parts', 'a/b/late'), 0)
  assert.equal(await run(`docker cp ${id}:/owners - | tar -xO`), '197609\n0')
})

test("a user beyond the range fails with a hint, and does not get the host's ids", async () => {
  await assert.rejects(run('essaim stack run --user 2000000 crun web true'), /2000000 .* "userns_mode: host"/)
})

test('a new volume is not filled with a file whose owner is beyond the range', async () => {
  await assert.rejects(
    run('docker import special.tar high:1 && essaim stack deploy -c high.yaml high'),
    /owner is too high/,
  )
})

test('a build that unpacks a file with a high owner fails with the workaround, which works', async () => {
  users.write('package.tar', rawTar({ name: 'index.js', pax: { uid: '1516583083' } }))
  // Unlike GNU tar, that of busybox ignores the error.
  await run('tar -chf gnu.tar /usr/bin/tar $(ldd /usr/bin/tar | grep -o "/[^ ]*")')
  const deploy = (flags: string): Promise<string> => {
    const dockerfile = `FROM app:1\nADD gnu.tar /\nCOPY package.tar /\nRUN /usr/bin/tar ${flags} -xf package.tar`
    users.write(
      'npm.yaml',
      JSON.stringify({ services: { web: { build: { context: '.', dockerfile_inline: dockerfile }, scale: 0 } } }),
    )
    return run('essaim stack deploy -c npm.yaml npm')
  }
  await assert.rejects(deploy(''), /containment of npm has refused .* "tar --no-same-owner"/)
  await deploy('--no-same-owner')
})

test('a contained build keeps the ids in ACLs, for its later steps, the task and a new volume', async () => {
  await run('tar -chf acl.tar /usr/bin/setfacl /usr/bin/getfacl $(ldd /usr/bin/setfacl | grep -o "/[^ ]*")')
  const dockerfile = `FROM app:1 AS first
ADD acl.tar /
RUN mkdir -p /data/logs && /usr/bin/setfacl -m u:33:rwx,d:u:33:rwx /data/logs
RUN mkdir /data/logs/new
FROM first
COPY --from=first /data /copy
COPY --from=first /data /volume`
  const web = { build: { context: '.', dockerfile_inline: dockerfile }, volumes: ['data:/volume'], scale: 0 }
  users.write('acl.yaml', JSON.stringify({ services: { web }, volumes: { data: {} } }))
  await run('essaim stack deploy -c acl.yaml acl')
  const acls = await run('essaim stack run acl web /usr/bin/getfacl -n /data/logs/new /copy/logs /volume/logs')
  assert.equal(acls.match(/^(default:)?user:33:rwx$/gm)?.length, 6, acls)
})

test('a task or a command that cannot create a device file fails with the workaround', async () => {
  const mknod = 'busybox mknod /dev/tun c 10 200'
  const advice = /has refused to create a device file .* "userns_mode: host"/
  await assert.rejects(run(`essaim stack run --entrypoint env crun web ${mknod}`), advice)
  users.write('vpn.yaml', JSON.stringify({ services: { web: { image: 'app:1', entrypoint: mknod } } }))
  await assert.rejects(run('essaim stack deploy -c vpn.yaml vpn'), advice)
  // A failed first release stays, and its restarts would disturb the last case.
  await run('essaim stack rm vpn')
})

test('a volume on a file system without idmapped mounts fails with the workaround', async () => {
  await m1.docker('volume', 'create', 'ram_data')
  await m1.host.run(['mount', '-t', 'ramfs', 'ramfs', join(m1.dataRoot, 'volumes/ram_data/_data')])
  users.write('ram.yaml', "{ services: { web: { image: 'app:1', volumes: ['data:/data'] } }, volumes: { data: {} } }")
  await assert.rejects(
    run('essaim stack deploy -c ram.yaml ram'),
    /contained stack.* idmapped mounts.* "userns_mode: host"/,
  )
  await run('essaim stack rm ram')
})

test("a task whose external volume is a directory of the host keeps the host's ids", async () => {
  await m1.docker('volume', 'create', '-o', 'o=bind', '-o', 'type=none', '-o', `device=${users.directory}`, 'outside')
  const output = await run('essaim stack deploy -c external.yaml outer 2>&1')
  assert.match(output, /outer_web keeps the host's user ids if its external volume outside has a device/)
  assert.equal(await hostIdOf('outer'), 0)
})

test("a task fails if its namespace does, and gets the host's ids only if the daemon's start finds that problem", async () => {
  assert.match(await run('essaim system check || true'), /test container.*has run\n.*user namespaces.*work/)
  await restart()
  await m1.host.run(['mount', '--bind', '/bin/false', '/usr/bin/unshare'])
  const command = "essaim stack run --entrypoint sh crun web -c 'cat /proc/1/uid_map; busybox stat -c %u /seed/file'"
  await assert.rejects(run(command), /node m1 cannot start containers/)
  assert.match(await run('essaim status || true'), /gets no user ids/)
  await restart()
  await m1.host.run(['umount', '/usr/bin/unshare'])
  await eventually(
    'the condition to clear',
    async () => !(await run('essaim status || true')).includes('cannot start containers'),
  )
  assert.match(await run(command), /0 +0 +4294967295\n197609$/)
  assert.match(await run('essaim system check || true'), /user namespaces.*cannot create a user namespace/)
})
