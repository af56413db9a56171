/** `docker build` with the stock client on a real daemon: images, the cache, and cleanup after failures. */
import assert from 'node:assert/strict'
import { spawn, type ChildProcess } from 'node:child_process'
import { mkdirSync, mkdtempSync, readdirSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { after, before, describe, test } from 'node:test'
import { DOCKER, eventually, PRODUCT, runCommand, type CommandResult } from '../../kit/cluster.ts'
import { rawTar } from '../../kit/raw-tar.ts'
import { Machine } from '../../kit/daemon-under-test.ts'

const machine = new Machine('b')
const daemon = machine.daemon()
const APPLETS = [
  'sh',
  'cat',
  'echo',
  'ls',
  'stat',
  'find',
  'sleep',
  'touch',
  'mkdir',
  'true',
  'id',
  'env',
  'grep',
  'ln',
  'rm',
  'mount',
]

before(async () => {
  await daemon.start({ flags: ['--experimental'] })
  await daemon.importBox(APPLETS)
})
after(() => machine.remove())

const env = (): NodeJS.ProcessEnv => ({
  DOCKER_HOST: `unix://${daemon.socket}`,
  DOCKER_CONFIG: '/nonexistent',
  DOCKER_BUILDKIT: '0',
})
const tryDocker = (...args: readonly string[]): Promise<CommandResult> => runCommand(DOCKER, args, { env: env() })

async function docker(...args: readonly string[]): Promise<string> {
  const { status, stdout, stderr } = await tryDocker(...args)
  assert.equal(status, 0, `docker ${args.join(' ')}: ${stdout}${stderr}`)
  return stdout.trim()
}

/** A context with these files. */
function contextOf(files: Readonly<Record<string, string>>): string {
  const directory = mkdtempSync(join(machine.directory, 'context-'))
  for (const [name, content] of Object.entries(files)) {
    mkdirSync(dirname(join(directory, name)), { recursive: true })
    writeFileSync(join(directory, name), content)
  }
  return directory
}

/** Returns the numbers of the steps that came from the cache. */
const cachedSteps = (output: string): readonly number[] =>
  [...output.matchAll(/^Step (\d+)\/\d+ : .*\n ---> Using cache$/gm)].map(([, step]) => Number(step))
const run = (image: string, command: string, ...options: readonly string[]): Promise<string> =>
  docker('run', '--rm', '--network', 'none', '--entrypoint', 'sh', ...options, image, '-c', command)

test('--squash merges the new layers into one that has the same files', async () => {
  const base =
    'FROM box:1\nRUN mkdir -p /d/sub /e /f && touch /d/kept /d/gone /d/sub/x /e/old /f/y /top && ln -s d /link'
  await docker('build', '-t', 'unsquashed-base', contextOf({ Dockerfile: base }))
  const context = contextOf({
    Dockerfile: `FROM unsquashed-base
RUN echo secret > /temporary && rm -r /d/gone /d/sub /e /f /link && echo file > /f
ENV A=b
RUN rm /temporary /top && mkdir /e /link && echo new > /e/new && ln /e/new /e/same`,
  })
  await docker('build', '-t', 'unsquashed', context)
  await docker('build', '--squash', '-t', 'squashed', context)
  const files = 'echo $A; find /d /e /f /link; ls /; cat /f /e/same; stat -c %h /e/new'
  assert.equal(await run('squashed', files), await run('unsquashed', files))
  const layers = await docker('inspect', '-f', '{{len .RootFS.Layers}}', 'unsquashed-base', 'unsquashed', 'squashed')
  assert.equal(layers, '2\n4\n3')
  assert.match(await docker('history', '--no-trunc', 'squashed'), /merge sha256:.*rm \/temporary/s)
  await docker('rmi', 'squashed', 'unsquashed', 'unsquashed-base')
})

test('an image matches its Dockerfile', async () => {
  const context = contextOf({
    'a.txt': 'one',
    'd/b.txt': 'two',
    'd/e/c.txt': 'three',
    Dockerfile: `ARG TAG=1
FROM box:\${TAG} AS base
ARG WHO
ENV A=x B="y z"
WORKDIR /w/$A
COPY --chown=7:8 --chmod=640 a.txt renamed
COPY d dd/
COPY --parents d/e /deep/
COPY --exclude=e d /some/
COPY <<text /made/
\${B} and "quotes"
text
RUN echo hello $WHO >said; echo $0
LABEL l="1 2"
EXPOSE 80 90/udp
VOLUME /data
USER 3:4
STOPSIGNAL SIGINT
HEALTHCHECK --interval=3s CMD true
ENTRYPOINT ["cat"]
CMD ["said"]
`,
  })
  const output = await docker(
    'build',
    '--network',
    'none',
    '-t',
    'whole:1',
    '-t',
    'whole',
    '--build-arg',
    'WHO=you',
    '--build-arg',
    'odd=1',
    '--label',
    'm=$x "y"',
    context,
  )
  assert.match(output, /^Step 1\/20 : ARG TAG=1\nStep 2\/20 : FROM box:\$\{TAG\} AS base\n ---> [0-9a-f]{12}\n/m)
  assert.match(
    output,
    /^ ---> Running in ([0-9a-f]{12})\n\/bin\/sh\n ---> Removed intermediate container \1\n ---> [0-9a-f]{12}$/m,
  )
  assert.match(
    output,
    /\[Warning\] One or more build-args \[odd\] were not consumed\nSuccessfully built [0-9a-f]{12}\nSuccessfully tagged whole:1\nSuccessfully tagged whole:latest$/,
  )
  assert.equal(await docker('run', '--rm', '--network', 'none', 'whole:1'), 'hello you')
  const files = await run(
    'whole',
    'cd /w/x; stat -c "%n %u:%g %a" renamed dd/b.txt dd/e/c.txt; cat renamed /made/text; find /deep /some -type f',
    '--user',
    '0',
  )
  assert.deepEqual(files.split('\n'), [
    'renamed 7:8 640',
    'dd/b.txt 0:0 644',
    'dd/e/c.txt 0:0 644',
    'oney z and "quotes"',
    '/deep/d/e/c.txt',
    '/some/b.txt',
  ])
  const { Config } = JSON.parse(await docker('image', 'inspect', '-f', '{{json .}}', 'whole')) as {
    Config: Record<string, unknown>
  }
  assert.deepEqual(Config, {
    User: '3:4',
    ExposedPorts: { '80/tcp': {}, '90/udp': {} },
    Env: ['PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin', 'A=x', 'B=y z'],
    Cmd: ['said'],
    Entrypoint: ['cat'],
    Volumes: { '/data': {} },
    WorkingDir: '/w/x',
    Labels: { l: '1 2', m: '$x "y"' },
    StopSignal: 'SIGINT',
    Healthcheck: { Test: ['CMD-SHELL', 'true'], Interval: 3e9 },
  })
  const history = await docker('history', '--no-trunc', '--format', '{{.CreatedBy}}', 'whole')
  assert.match(history, /^\/bin\/sh -c #\(nop\) {2}LABEL m=\$x "y"\n\/bin\/sh -c #\(nop\) {2}CMD \["said"\]\n/)
  assert.match(history, /^\|1 WHO=you \/bin\/sh -c echo hello \$WHO >said; echo \$0$/m)
})

test('a step is cached until one of its inputs changes', async () => {
  const files = {
    a: '1',
    b: '1',
    Dockerfile: 'FROM box:1\nARG V\nCOPY a /\nRUN echo $V >/v\nCOPY b /\nRUN cat /a /b >/c',
  }
  const built = async (
    more: Readonly<Record<string, string>>,
    ...flags: readonly string[]
  ): Promise<readonly number[]> =>
    cachedSteps(await docker('build', '--network', 'none', ...flags, '-t', 'known', contextOf({ ...files, ...more })))
  assert.deepEqual(await built({}), [])
  assert.deepEqual(await built({}), [2, 3, 4, 5, 6])
  assert.deepEqual(await built({ b: '2' }), [2, 3, 4])
  assert.deepEqual(await built({}, '--build-arg', 'V=1'), [2, 3])
  assert.deepEqual(await built({}, '--no-cache'), [])
  // A loaded image can serve as a cache through its history.
  const archive = join(machine.directory, 'known.tar')
  await docker('save', '-o', archive, 'known')
  await docker('rmi', 'known')
  await docker('image', 'prune', '-f')
  await docker('builder', 'prune', '-af')
  await docker('load', '-i', archive)
  assert.deepEqual(await built({ unused: '' }, '--cache-from', 'known'), [2, 3, 4, 5, 6])
  assert.match(await docker('system', 'df'), /^Build Cache +[1-9]/m)
  await docker('builder', 'prune', '-af')
  assert.match(await docker('system', 'df'), /^Build Cache +0/m)
  assert.equal(await run('known', 'cat /c'), '11')
  assert.deepEqual(await built({}), [])
})

test('only the stages that the target needs are built, and triggers run in children', async () => {
  const base = contextOf({ Dockerfile: 'FROM box:1\nONBUILD RUN echo child >/2' })
  await docker('build', '-t', 'parent', base)
  const context = contextOf({
    Dockerfile: `FROM box:1 AS one
RUN echo 1 >/1
FROM box:1 AS tests
RUN echo tested
FROM parent AS result
COPY --from=0 /1 /3
FROM box:1 AS broken
RUN false-command`,
  })
  const output = await docker('build', '--network', 'none', '--target', 'result', '-t', 'child', context)
  assert.doesNotMatch(output, /^tested$/m)
  assert.match(output, /^Step 4\/4 : COPY/m)
  assert.match(output, /^# Executing 1 build trigger$/m)
  assert.equal(await run('child', 'cat /2 /3'), 'child\n1')
  assert.equal(await docker('image', 'inspect', '-f', '{{.Config.OnBuild}}', 'child'), '[]')
})

test('mounts of RUN bring files and keep caches, and leave nothing in the image', async () => {
  const context = contextOf({
    'data.txt': 'data',
    Dockerfile: `FROM box:1 AS other
RUN echo other >/o
FROM box:1
WORKDIR /w
RUN --mount=type=cache,target=/deep/cache --mount=type=bind,source=data.txt,target=data.txt --mount=type=bind,from=other,source=/,target=/other,rw \\
  --mount=type=tmpfs,target=/t touch /other/x && cat data.txt /other/o >/seen && echo more >>/deep/cache/log && cat /deep/cache/log >>/seen && mount | grep -q 'tmpfs on /t '
RUN <<EOF
#!/bin/cat
a script of its own
EOF
`,
  })
  assert.match(await docker('build', '--network', 'none', '-t', 'mounts', context), /^a script of its own$/m)
  writeFileSync(join(context, 'data.txt'), 'DATA')
  await docker('build', '--network', 'none', '-t', 'mounts', context)
  assert.equal(
    await run(
      'mounts',
      'cat /seen; for each in /deep /w/data.txt /other /t; do ls -d $each; done 2>&1 | grep -c "No such"',
    ),
    'DATAother\nmore\nmore\n4',
  )
  const { status, stderr } = await tryDocker(
    'build',
    contextOf({ Dockerfile: 'FROM box:1\nRUN --mount=type=secret,id=x,required true' }),
  )
  assert.equal(status, 1)
  assert.match(stderr, /secret x: not found .it needs BuildKit/)
})

test('RUN has the limits, hosts and network of the request', async () => {
  const context = contextOf({ Dockerfile: 'FROM box:1\nRUN ulimit -n; cat /etc/hosts; ls /sys/class/net' })
  const output = await docker(
    'build',
    '--no-cache',
    '--network',
    'none',
    '--ulimit',
    'nofile=123:123',
    '--add-host',
    'there:10.1.2.3',
    context,
  )
  assert.match(output, /^123$/m)
  assert.match(output, /^10\.1\.2\.3\s+there$/m)
  assert.doesNotMatch(output, /^eth0$/m)
})

test('a failed command ends the build with its exit code, and its container is kept unless removal is requested', async () => {
  const context = contextOf({ Dockerfile: 'FROM box:1\nRUN echo out; echo err >&2; exit 3' })
  const failed = await tryDocker('build', '--network', 'none', context)
  assert.equal(failed.status, 3)
  assert.match(failed.stdout, /^out\n\x1b\[91merr\n\x1b\[0m/m)
  assert.match(failed.stderr, /The command '\/bin\/sh -c echo out; echo err >&2; exit 3' returned a non-zero code: 3/)
  assert.match(await docker('ps', '-a', '--format', '{{.Status}}'), /^Exited \(3\)/)
  await docker('container', 'prune', '-f')
  await tryDocker('build', '--network', 'none', '--force-rm', context)
  assert.equal(await docker('ps', '-aq'), '')
  const quiet = await tryDocker('build', '-q', '--network', 'none', '--force-rm', context)
  assert.match(quiet.stderr, /out[^]*returned a non-zero code: 3/)
})

test('a command of a build does not wait for the disk, but its kept container is a normal one', async () => {
  const context = contextOf({
    Dockerfile: 'FROM box:1\nRUN grep "^overlay / " /proc/mounts; ls /ran || touch /ran; exit 3',
  })
  assert.match((await tryDocker('build', '--network', 'none', context)).stdout, /^overlay \/ .*volatile/m)
  const again = await tryDocker('start', '--attach', await docker('ps', '-aq'))
  await docker('container', 'prune', '-f')
  assert.match(again.stdout, /^overlay \/ .*\n\/ran$/m, again.stderr)
  assert.doesNotMatch(again.stdout, /volatile/)
})

test('symbolic links in an image resolve inside the image', async () => {
  const outside = join(machine.directory, 'outside')
  mkdirSync(join(outside, 'sub'), { recursive: true })
  const context = contextOf({
    a: 'a',
    'sub/b': 'b',
    Dockerfile: `FROM box:1\nRUN mkdir -p /d ${outside}/sub && ln -s ${outside} /d/link && ln -s ${outside}/file /d/file\nCOPY a /d/link/a\nCOPY a /d/file\nCOPY sub /d/link/\nADD t.tar /d/\nCOPY out /out`,
  })
  const tree = join(machine.directory, 'tar')
  mkdirSync(join(tree, 'link'), { recursive: true })
  writeFileSync(join(tree, 'link/c'), 'c')
  // The archive has no entry that makes `link` a directory.
  await runCommand('tar', ['-C', tree, '--no-recursion', '-cf', join(context, 't.tar'), 'link/c'])
  symlinkSync('/etc/hostname', join(context, 'out'))
  const { stderr } = await tryDocker('build', '--network', 'none', context)
  assert.match(stderr, /stat out: file does not exist/)
  assert.deepEqual([readdirSync(outside), readdirSync(join(outside, 'sub'))], [['sub'], []])
})

test('contexts come from the web, without what .dockerignore names', async () => {
  const context = contextOf({ a: 'a', b: 'b', '.dockerignore': 'b', Dockerfile: 'FROM box:1\nCOPY . /c/' })
  const archive = join(machine.directory, 'context.tar.gz')
  await runCommand('tar', ['-C', context, '-czf', archive, '.'])
  machine.spawn('/bin/busybox', 'httpd', '-f', '-p', '127.0.0.1:8077', '-h', machine.directory)
  await eventually(
    'the web server',
    async () => machine.run('curl', '--silent', '--fail', '--head', 'http://127.0.0.1:8077/context.tar.gz') !== '',
  )
  const built = await daemon.call('POST', '/build?t=web&networkmode=none&remote=http://127.0.0.1:8077/context.tar.gz')
  assert.match(built.text, /Successfully tagged web:latest/)
  assert.equal(await run('web', 'ls -A /c'), '.dockerignore\nDockerfile\na')
  writeFileSync(
    join(machine.directory, 'only'),
    'FROM box:1\nADD http://127.0.0.1:8077/context.tar.gz /got/\nRUN ls /got',
  )
  const alone = await daemon.call('POST', '/build?networkmode=host&remote=http://127.0.0.1:8077/only')
  assert.match(alone.text, /"context\.tar\.gz\\n"/)
})

test('clients in Go build with their own defaults: no credentials, and BuildKit without a session', async () => {
  const context = rawTar({ name: 'Dockerfile', data: 'FROM box:1\nLABEL made=by-go' })
  const headers = { 'Content-Type': 'application/x-tar', 'X-Registry-Config': 'bnVsbA==' }
  const { status, text } = await daemon.call('POST', '/build?version=2&t=go', context, { headers })
  assert.deepEqual([status, /"error"/.test(text)], [200, false], text)
  const made = await docker('image', 'inspect', '--format', '{{.Id}} {{.Config.Labels.made}}', 'go')
  assert.match(made, /by-go$/)
  // The client cuts the time to whole seconds.
  await eventually('the event of the new image', async () => {
    const events = await docker('events', '--since', '10m', '--until', '0s', '--format', '{{.Action}} {{.ID}}')
    return events.split('\n').includes(`create ${made.split(' ', 1)[0] ?? ''}`)
  })
})

test('ADD unpacks an archive with a sparse file', async () => {
  const context = contextOf({ Dockerfile: 'FROM box:1\nADD holes.tar /d/' })
  await runCommand('sh', ['-c', 'cd $0 && truncate -s 1M holes && tar --sparse -cf holes.tar holes', context])
  await docker('build', '-t', 'holes', context)
  assert.equal(await run('holes', 'stat -c %s /d/holes'), '1048576')
})

test('a relative volume path starts at the root', async () => {
  await docker('build', '-t', 'volume', contextOf({ Dockerfile: 'FROM box:1\nVOLUME ["data"]' }))
  assert.match(await run('volume', 'mount'), / on \/data type /)
})

test('several builds make the same layer concurrently', async () => {
  const context = contextOf({ a: 'same', Dockerfile: 'FROM scratch\nCOPY a /' })
  const builds = Array.from({ length: 6 }, () => tryDocker('build', '--no-cache', context))
  for (const { status, stderr } of await Promise.all(builds)) assert.equal(status, 0, stderr)
})

test('a built image has the same files as after it was saved and loaded', async () => {
  const context = contextOf({
    large: 'x'.repeat(3 << 20),
    Dockerfile: `FROM box:1
      COPY large /t/
      RUN mkdir /t/d; touch /t/d/old /t/gone /t/hidden; ln /t/large /t/same
      RUN rm -r /t/d /t/gone; mkdir /t/d; touch /t/d/new
      RUN touch /t/.wh.hidden`,
  })
  await docker('build', '--network', 'none', '-t', 'travels', context)
  const files = (): Promise<string> => run('travels', "ls -A /t /t/d; stat -c '%s %h %a %Y' /t/large")
  const built = await files()
  assert.match(built, /^\/t:\nd\nlarge\nsame\n\n\/t\/d:\nnew\n3145728 2 /)
  await docker('save', '--output', join(context, 'saved'), 'travels')
  await docker('rmi', 'travels')
  assert.match(await docker('load', '--input', join(context, 'saved')), /travels/)
  assert.equal(await files(), built)
})

test('COPY of one large directory gives the same files as a copy with a second source', async () => {
  const source = `FROM box:1 AS source
    RUN mkdir -p /none /s/many /s/link /s/file /s/merged /s/é /s/skip/sub; cd /s; \\
      i=0; while [ $i -lt 200 ]; do echo $i >many/$i; i=$((i + 1)); done; \\
      touch link/a file/b merged/new directory skip/x skip/sub/y; echo 1 >é/$(echo -e '\\xff')${'n'.repeat(120)}; \\
      ln many/1 hard; ln -s /etc/passwd out; ln -s ../../.. up; /bin/busybox chown 7:8 many many/2; \\
      /bin/busybox chmod 4750 many/2; /bin/busybox mkfifo pipe
    FROM box:1 AS base
    RUN mkdir -p /t/a/merged /t/a/directory /t/real /t/c/skip; cd /t; touch a/merged/old a/directory/old a/file; \\
      ln -s /t/real a/link; ln -s real way; /bin/busybox chown 3:4 . a c/skip; /bin/busybox chmod 2711 . a c/skip`
  const copies = [
    ['', '/t/a/'],
    ['--chown=5:6 --chmod=4711 --exclude=skip', '/t/néw/b/'],
    ['--exclude=skip --exclude=!skip/sub', '/t/c/'],
    ['', '/t/way/d/'],
  ]
  const filesAfter = async (sources: string): Promise<string> => {
    const steps = copies.map(([flags, to]) => `COPY --from=source ${flags} ${sources} ${to}`)
    const Dockerfile = [source, ...steps].join('\n')
    await docker('build', '--network', 'none', '-t', 'copied', contextOf({ Dockerfile }))
    const list =
      "find /t -type d -exec stat -c '%n %a %u:%g' {} +; find /t ! -type d -exec stat -c '%N %a %u:%g %s %h %Y' {} +"
    return (await run('copied', `${list}; cat /t/a/é/* /t/a/many/*`)).split('\n').sort().join('\n')
  }
  const direct = await filesAfter('/s')
  assert.match(direct, /^\/t\/a\/many\/2 4750 7:8 2 1 /m)
  assert.match(direct, /^\/t\/néw\/b\/hard 4711 5:6 2 2 /m)
  assert.equal(direct, await filesAfter('/s /none'))
})

test('a layer whose first name starts like a bzip2 stream can be built, saved and loaded', async () => {
  const files = Object.fromEntries(Array.from({ length: 200 }, (_, at) => [`many/${at}`, '']))
  const context = contextOf({ ...files, Dockerfile: 'FROM box:1\nCOPY many /BZh9/' })
  await docker('build', '-t', 'magic', context)
  await docker('save', '-o', `${context}.tar`, 'magic')
  await docker('rmi', 'magic')
  await docker('load', '-i', `${context}.tar`)
  assert.equal(await run('magic', 'ls /BZh9/199'), '/BZh9/199')
})

test('COPY keeps names that are not ASCII, or not even UTF-8', async () => {
  const Dockerfile = `FROM box:1\nRUN mkdir /é; echo 1 >/é/ä; echo 2 >/é/$(echo -e '\\xff')\nFROM box:1\nCOPY --from=0 /é /t`
  await docker('build', '--network', 'none', '-t', 'names', contextOf({ Dockerfile }))
  assert.equal(await run('names', 'cat /t/*'), '1\n2')
})

test("docker cp of the root copies files and volumes, but not the kernel's filesystems", async () => {
  const id = await docker(
    'run',
    '-d',
    '--network',
    'none',
    '-v',
    `${contextOf({ a: '1' })}:/v`,
    'box:1',
    'sleep',
    '1000',
  )
  for (const [from, to] of [
    ['/', contextOf({})],
    ['/', join(contextOf({}), 'new')],
    ['/.', join(contextOf({}), 'new')],
  ] as const) {
    await docker('cp', `${id}:${from}`, to)
    assert.deepEqual(
      ['v', 'proc', 'sys', 'dev'].map((name) => readdirSync(join(to, name))),
      [['a'], [], [], []],
    )
    assert.ok(readdirSync(join(to, 'bin')).includes('sh'))
  }
  const own = contextOf({})
  await runCommand(join(PRODUCT, 'bin/essaim'), ['cp', `${id}:/`, own], { env: env() })
  assert.deepEqual(readdirSync(join(own, 'v')), ['a'])
  assert.match((await tryDocker('cp', `${id}:/v/a/`, '-')).stderr, /not a directory/)
  assert.ok((await tryDocker('cp', `${id}:/none`, '-')).stderr.includes(`/none in container ${id}`))
  await docker('rm', '--force', id)
})

describe('an interrupted build', () => {
  /** Starts a build, and resolves when its command runs. */
  async function begun(): Promise<ChildProcess> {
    const context = contextOf({ Dockerfile: 'FROM box:1\nRUN --mount=type=cache,target=/c echo begun; sleep 1000' })
    const client = spawn(DOCKER, ['build', '--no-cache', '--network', 'none', context], {
      env: { ...process.env, ...env() },
      stdio: ['ignore', 'pipe', 'ignore'],
    })
    let said = ''
    client.stdout.on('data', (chunk: Buffer) => (said += chunk.toString()))
    await eventually('the command', async () => /^begun$/m.test(said))
    return client
  }

  async function nothingLeft(): Promise<void> {
    const data = join(daemon.directory, 'data')
    await eventually('nothing to be left', async () => {
      const left = ['build/running', 'containers', 'overlay2/containers', 'overlay2/unfinished'].flatMap((directory) =>
        readdirSync(join(data, directory)),
      )
      return left.length === 0 && !readFileSync('/proc/self/mounts', 'utf8').includes(`${data}/`)
    })
    assert.equal(await docker('ps', '-aq'), '')
  }

  test('an interrupted build leaves nothing when its client disconnects', async () => {
    await docker('container', 'prune', '-f')
    ;(await begun()).kill('SIGKILL')
    await nothingLeft()
  })

  test('an interrupted build leaves nothing after the daemon is killed and restarted', async () => {
    const client = await begun()
    await daemon.end('SIGKILL')
    client.kill('SIGKILL')
    await daemon.start()
    await nothingLeft()
  })

  test('an interrupted build reports a full disk', async () => {
    const running = join(daemon.directory, 'data/build/running')
    await runCommand('mount', ['-t', 'tmpfs', '-o', 'size=1m', 'tmpfs', running])
    try {
      const { status, stderr } = await tryDocker(
        'build',
        contextOf({ Dockerfile: 'FROM box:1', large: 'x'.repeat(4 << 20) }),
      )
      assert.equal(status, 1)
      assert.match(stderr, /no space left on device/)
      assert.deepEqual(readdirSync(running), [])
    } finally {
      await runCommand('umount', [running])
    }
  })
})
