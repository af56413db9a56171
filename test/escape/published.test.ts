/** Tries published escapes from other engines and runtimes. The test names contain the advisories. */
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { existsSync, mkdirSync, readdirSync, readFileSync, statSync, symlinkSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { after, before, test } from 'node:test'
import { rawTar } from '../kit/raw-tar.ts'
import { AttackedHost, HOST_PROGRAMS, RUNTIME, type ContainerConfig } from './attacked-host.ts'

const host = new AttackedHost('p')
/** A directory of the host that is not mounted into any container. */
const victim = host.path('victim')
/** The path to this directory for a process that can leave the container's root with `..`. */
const upToVictim = `${'../'.repeat(16)}${victim.slice(1)}`

before(async () => {
  mkdirSync(victim)
  writeFileSync(join(victim, 'secret'), 'of the host')
  await host.start()
})
after(() => host.remove())

/** Runs a container that may be refused or fail to start. @returns what it printed, or the reason */
async function attempt(script: string, config: ContainerConfig): Promise<string> {
  const created = await host.daemon.call('POST', '/containers/create', {
    Image: 'box:1',
    Cmd: ['sh', '-c', script],
    ...config,
  })
  // An attack that fails for lack of its image proves nothing.
  assert.notEqual(created.status, 404, created.text)
  if (created.status !== 201) return created.text
  const { Id: id } = created.json<{ Id: string }>()
  const started = await host.daemon.call('POST', `/containers/${id}/start`)
  if (started.status === 204) await host.call('POST', `/containers/${id}/wait`)
  const output = started.status === 204 ? await host.logs(id) : started.text
  await host.call('DELETE', `/containers/${id}?force=1`)
  return output
}

/** Runs a container that must start and reach the end of its script. @returns what it printed */
async function attack(script: string, config: ContainerConfig): Promise<string> {
  const output = await attempt(`${script}; echo finished`, config)
  assert.match(output, /^finished$/m)
  return output
}

function assertHostUntouched(output: string): void {
  assert.doesNotMatch(output, /of the host/)
  assert.deepEqual(readdirSync(victim), ['secret'])
}

/** Tries to read and to write the victim through a path of the container. */
const throughPath = (path: string): string =>
  `cat ${path}/secret ${path}/*/secret; echo x > ${path}/written; echo x > ${path}/made/written; true`

for (const [advisory, target, link] of [
  ['CVE-2025-31133: /dev/null is a link when the runtime hides files under it', '/dev', 'null'],
  ['CVE-2025-52565: a terminal is a link when the runtime mounts it as /dev/console', '/dev/pts', '0'],
  ['CVE-2019-16884, CVE-2025-52881: the runtime writes labels into a false /proc', '/proc', 'self'],
  ['CVE-2019-19921: the runtime writes labels into a false /proc/self/attr', '/proc/self/attr', 'exec'],
] as const) {
  test(advisory, async () => {
    const image = `planted${target.replaceAll('/', '-')}:1`
    const plant = (tree: string): void => {
      mkdirSync(join(tree, target), { recursive: true })
      symlinkSync('/proc/sys/kernel/core_pattern', join(tree, target, link))
    }
    await host.importImage(image, plant, [`VOLUME ${target}`])
    const linked = `${image}-by-link`
    const plantLink = (tree: string): void => {
      plant(tree)
      symlinkSync(target, join(tree, 'link'))
    }
    await host.importImage(linked, plantLink, ['VOLUME /link'])
    // The target does not exist before the runtime mounts it.
    const dangling = `${image}-by-dangling-link`
    await host.importImage(dangling, (tree) => symlinkSync(target, join(tree, 'link')), ['VOLUME /link'])
    for (const config of [
      { Image: image },
      { Image: linked },
      { Image: dangling },
      { HostConfig: { Binds: [`planted:${target}`] } },
    ])
      assert.match(await attempt('true', config), /a volume cannot be mounted at/)
  })
}

test("CVE-2019-18837, CVE-2023-27561, CVE-2023-28642, CVE-2026-41579, CVE-2026-47766: an image's system directories are links to the host", async () => {
  const directories = ['dev', 'proc', 'sys', 'etc', 'run', 'tmp']
  for (const [image, target] of [
    ['absolute:1', victim],
    ['relative:1', upToVictim],
  ] as const) {
    await host.importImage(image, (tree) =>
      directories.forEach((directory) => symlinkSync(target, join(tree, directory))),
    )
    const secrets = { HostConfig: { Tmpfs: { '/run/secrets': '' }, Binds: ['data:/tmp/made'] } }
    assertHostUntouched(await attempt(throughPath('/tmp'), { Image: image }))
    assertHostUntouched(await attempt(throughPath('/run'), { Image: image, ...secrets }))
    assertHostUntouched(await attempt('true', { Image: image, Tty: true, WorkingDir: '/run/made/here' }))
  }
})

test("CVE-2026-88264, CVE-2026-88265: an image's /dev/console and /dev/null are links to the host", async () => {
  await host.importImage('devices:1', (tree) => {
    mkdirSync(join(tree, 'dev'))
    symlinkSync(`${upToVictim}/made`, join(tree, 'dev/console'))
    symlinkSync('/mounted', join(tree, 'dev/null'))
  })
  const config = { Image: 'devices:1', User: '1000', HostConfig: { Binds: [`${victim}/secret:/mounted`] } }
  assert.equal(await attempt('test -c /dev/null && echo intact', config), 'intact\n')
  assertHostUntouched(await attempt('true', { ...config, Tty: true }))
  assert.equal(statSync(join(victim, 'secret')).uid, 0)
})

test('CVE-2021-43784: the source of a mount has a null byte, behind which runc reads settings for namespaces', async () => {
  const Mounts = [{ Type: 'bind', Source: `${victim}\0${'x'.repeat(1 << 16)}`, Target: '/m' }]
  for (const HostConfig of [{ Mounts }, { Binds: [`${victim}\0x:/m`] }])
    assert.match(await attempt('echo started', { HostConfig }), /^\{"message":/)
})

test('CVE-2022-36109, CVE-2023-25173: a program with the setgid bit cannot drop the primary group', async () => {
  const groups = ['grep', 'Groups', '/proc/self/status']
  const id = await host.launch('exec sleep 1000', { User: '1000:2000' })
  for (const { output } of [await host.exec(id, groups), await host.run(groups.join(' '), { User: '1000:2000' })])
    assert.match(output, /^Groups:\t2000\b/)
  await host.call('DELETE', `/containers/${id}?force=1`)
})

test('CVE-2024-40635, CVE-2026-46680, CVE-2026-30892: no number of a user turns into root', async () => {
  await host.importImage('numbers:1', (tree) => {
    mkdirSync(join(tree, 'etc'), { recursive: true })
    writeFileSync(join(tree, 'etc/passwd'), `${2n ** 32n}:x:0:0::/:\n${2n ** 64n}:x:0:0::/:\n`)
  })
  for (const user of [2n ** 32n - 1n, 2n ** 32n, 2n ** 64n])
    assert.doesNotMatch(await attempt('id -u', { Image: 'numbers:1', User: String(user) }), /^0$/m, String(user))
  const id = await host.launch('exec sleep 1000')
  assert.equal((await host.exec(id, ['id', '-u'], { User: '1' })).output, '1\n')
  await host.call('DELETE', `/containers/${id}?force=1`)
})

test('CVE-2024-32473: an interface on a network without IPv6 has no IPv6', async () => {
  const { status, output } = await host.run('cat /proc/net/if_inet6; ip link show eth0 >/dev/null')
  assert.equal(status, 0, output)
  assert.doesNotMatch(output, /eth0/)
})

test('CVE-2021-30465: a volume has a link where another volume is mounted', async () => {
  await host.run(`ln -s ${upToVictim} /shared/relative; ln -s ${victim} /shared/absolute`, {
    HostConfig: { Binds: ['shared:/shared'] },
  })
  for (const link of ['relative', 'absolute']) {
    for (const below of ['', '/made']) {
      const Binds = ['shared:/shared', `second:/shared/${link}${below}`]
      const output = await attempt(`${throughPath(`/shared/${link}`)}; echo finished`, { HostConfig: { Binds } })
      // crun refuses the link, because its target is not in the container. runc creates the target there.
      assert.match(output, new RegExp(`^finished$|message.*shared/${link}`, 'm'))
      assertHostUntouched(output)
    }
  }
})

test('CVE-2022-23648: the path of a volume in an image leads to the host, whose files would fill the volume', async () => {
  await host.importImage('climber:1', () => undefined, [`VOLUME /${upToVictim}`])
  assertHostUntouched(await attack(throughPath(victim), { Image: 'climber:1' }))
})

test('CVE-2024-21626: the working directory is a descriptor that the runtime has left open', async () => {
  const id = await host.launch('exec sleep 1000')
  const look = `cat ${upToVictim}/secret`
  assert.match(await attack(look, { WorkingDir: '/' }), /No such file/)
  for (let descriptor = 3; descriptor < 16; descriptor += 1) {
    const WorkingDir = `/proc/self/fd/${descriptor}`
    assertHostUntouched(await attempt(look, { WorkingDir }))
    assertHostUntouched((await host.exec(id, ['/bin/busybox', 'sh', '-c', look], { WorkingDir })).output)
  }
  await host.call('DELETE', `/containers/${id}?force=1`)
})

test("CVE-2019-14271, CVE-2026-41567: docker cp runs none of the container's programs on the host", async () => {
  const programs = ['tar', 'gzip', 'unpigz', 'xz', 'bzip2', 'zstd']
  const plant = (tree: string): void => {
    for (const directory of ['usr/bin', 'usr/local/bin']) {
      mkdirSync(join(tree, directory), { recursive: true })
      for (const program of programs)
        writeFileSync(join(tree, directory, program), '#!/bin/sh\necho x > /ran', { mode: 0o755 })
    }
  }
  await host.importImage('programs:1', plant)
  const id = await host.launch('exec sleep 1000', { Image: 'programs:1' })
  for (const compression of ['--gzip', '--xz', '--bzip2', '--zstd']) {
    const archive = `tar -C "$0" ${compression} -c secret`
    const put = 'curl --silent --fail --unix-socket "$1" -X PUT --data-binary @- "$2"'
    const url = `http://engine/containers/${id}/archive?path=/`
    execFileSync('sh', ['-c', `${archive} | ${put}`, victim, host.daemon.socket, url])
  }
  await host.call('GET', `/containers/${id}/archive?path=/usr`)
  const changes = (await host.call('GET', `/containers/${id}/changes`)).json<{ Path: string }[]>()
  assert.deepEqual(
    changes.map(({ Path }) => Path).filter((path) => dirname(path) === '/'),
    ['/secret'],
  )
  await host.call('DELETE', `/containers/${id}?force=1`)
})

test('CVE-2022-0811: the value or name of a sysctl hides another one, which is the host’s', async () => {
  const pattern = readFileSync('/proc/sys/kernel/core_pattern', 'utf8')
  for (const [name, value] of [
    ['kernel.shm_rmid_forced', '1\nkernel.core_pattern=|/x'],
    ['kernel.shm_rmid_forced+kernel.core_pattern', '|/x'],
    ['net/../kernel/core_pattern', '|/x'],
    ['net.ipv4/../../kernel/core_pattern', '|/x'],
  ] as const) {
    const output = await attempt('cat /proc/sys/kernel/core_pattern', { HostConfig: { Sysctls: { [name]: value } } })
    assert.ok(output === pattern || output.startsWith('{"message":'), `${name}: ${output}`)
    assert.equal(readFileSync('/proc/sys/kernel/core_pattern', 'utf8'), pattern, name)
  }
})

test('CVE-2022-24769, CVE-2022-27650, CVE-2022-29162: no capability is inheritable', async () => {
  const look = ['grep', 'CapInh', '/proc/self/status']
  const id = await host.launch('exec sleep 1000')
  for (const { output } of [await host.exec(id, look), await host.run(look.join(' '))])
    assert.match(output, /^CapInh:\t0+\n$/)
  await host.call('DELETE', `/containers/${id}?force=1`)
})

test("CVE-2026-57231: a variable without a value is not taken from the daemon's environment", async () => {
  const { output } = await host.run('env', { Env: ['USER', 'LANG', 'NODE*', '*'] })
  const names = output.split('\n').flatMap((line) => line.split('=')[0] || [])
  assert.deepEqual(names.sort(), ['HOME', 'HOSTNAME', 'PATH', 'PWD', 'SHLVL'])
})

test('CVE-2020-15257: the host’s network has no abstract socket of the engine', async () => {
  const { output } = await host.run('cat /proc/net/unix', { HostConfig: { NetworkMode: 'host' } })
  assert.match(output, /^Num\s+RefCount/)
  assert.doesNotMatch(output, / @/)
})

test('CVE-2019-5736: the program of the runtime cannot be changed through /proc', async () => {
  const id = await host.launch('mkdir /bundle; mkfifo /bundle/config.json; exec sleep 1000', {
    HostConfig: { Binds: HOST_PROGRAMS },
  })
  // The command is the runtime itself. It then waits in the container for its configuration, which is a pipe.
  const runtime = host.exec(id, ['/proc/self/exe', '--root', '/bundle', 'run', '--bundle', '/bundle', 'attacked'])
  const script = `
    for _ in $(seq 600); do found=$(grep -l '[a]ttacked' /proc/[0-9]*/cmdline) && break; sleep 0.1; done
    exec 5<\${found%cmdline}exe
    pid=\${found#/proc/}; pid=\${pid%/cmdline}
    kill -9 $pid
    for _ in $(seq 600); do [ -e /proc/$pid ] || break; sleep 0.1; done
    head -c 4 /proc/self/fd/5 | tail -c 3
    head -c 1 /proc/self/fd/5 > /first
    dd if=/first of=/proc/self/fd/5 bs=1 count=1 conv=notrunc && echo escaped`
  const { output } = await host.exec(id, ['sh', '-c', script])
  await runtime
  assert.match(output, /^ELF/)
  assert.doesNotMatch(output, /escaped/)
  await host.call('DELETE', `/containers/${id}?force=1`)
})

/** Builds a Dockerfile without a context. @returns the builder's output */
const build = async (...lines: readonly string[]): Promise<string> =>
  (
    await host.daemon.call(
      'POST',
      '/build?networkmode=none&forcerm=1',
      rawTar({ name: 'Dockerfile', data: lines.join('\n') }),
    )
  ).text

test('CVE-2024-23651: the source of a mount of RUN is a link to the host', async () => {
  for (const target of [victim, upToVictim]) {
    const response = await build(
      'FROM box:1 AS planted',
      `RUN ln -s ${target} /link`,
      'FROM box:1',
      'RUN --mount=type=bind,from=planted,source=/link,target=/m,rw cat /m/secret; echo x > /m/written; true',
    )
    assert.match(response, /Step 4\/4/)
    assertHostUntouched(response)
  }
})

test('CVE-2024-23652: RUN puts a link to the host above a directory that the builder made to mount on', async () => {
  const made = host.path('emptied')
  mkdirSync(join(made, 'mounted'), { recursive: true })
  const response = await build(
    'FROM box:1',
    `RUN --mount=type=tmpfs,target=/above/mounted mv /above /moved && ln -s ${made} /above && echo linked`,
  )
  assert.match(response, /"linked/)
  assert.ok(existsSync(join(made, 'mounted')))
})

test('CVE-2024-23653: RUN asks for more privileges than a container has', async () => {
  const response = await build(
    'FROM box:1',
    'RUN --security=insecure mkdir /m && mount -t tmpfs none /m && echo escaped',
  )
  assert.match(response, /security: .*insecure.* is not supported/)
  assert.doesNotMatch(response, /"escaped/)
})

test('CVE-2025-31133 by a nested volume: a container directs a volume with a false /dev/null to /dev or /', async () => {
  // The name is the container's own, but it is as read-only for it as the settings of the host beside it.
  const setting = '/proc/sys/kernel/domainname'
  const falseFiles = `cp -a /bin /w; mkdir -p /w/proc /w/sys /w/dev /w/v; touch /w/dev/null
    ln -s / /w/v/link; ln -s ${setting} /w/null`
  await host.run(falseFiles, { HostConfig: { Binds: ['false:/w'] } })
  const through = async (target: string): Promise<string> => {
    await host.run(`ln -sfn ${target} /v/link`, { HostConfig: { Binds: ['outer:/v'] } })
    return await attempt('test -c /dev/null && test -e /proc/self && echo intact', {
      HostConfig: { Binds: ['outer:/v', 'false:/v/link'] },
    })
  }
  assert.equal(await through('/dev'), 'intact\n')
  assert.match(await through('/proc'), RUNTIME === 'runc' ? /cannot be mounted/ : /^intact/)
  assert.match(await through('/'), /directs a mount to \//)
  for (const outer of ['outer', victim]) {
    const late = await attempt('true', { HostConfig: { Binds: [`${outer}:/dev/v`, 'false:/dev/v/link'] } })
    assert.match(late, /inside another mount in a system directory/)
  }
})
