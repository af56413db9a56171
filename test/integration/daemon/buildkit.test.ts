/** `docker buildx build` on a real daemon: output, images and refusals. */
import assert from 'node:assert/strict'
import { execFileSync, spawn } from 'node:child_process'
import {
  chmodSync,
  copyFileSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs'
import { dirname, join } from 'node:path'
import { after, before, describe, test } from 'node:test'
import { credentials } from '@grpc/grpc-js'
import {
  ControlClient,
  type BuildHistoryEvent,
  type BuildHistoryRecord,
  type StatusResponse,
} from '../../../proto/gen/buildkit.ts'
import { DOCKER, DOCKER_20_10, eventually, PRODUCT, runCommand, type CommandResult } from '../../kit/cluster.ts'
import { findFilesWith } from '../../kit/files-with.ts'
import { Machine } from '../../kit/daemon-under-test.ts'

/** scripts/install-test-packages.sh puts it there. The variable selects the directory of another buildx. */
const PLUGINS = process.env['ESSAIM_TEST_PLUGINS'] ?? '/usr/local/lib/essaim-tests/cli-plugins'

describe('buildx', { skip: existsSync(join(PLUGINS, 'docker-buildx')) ? false : 'docker-buildx is not there' }, () => {
  const machine = new Machine('k')
  const daemon = machine.daemon()
  const config = join(machine.directory, 'docker')

  before(async () => {
    mkdirSync(config)
    symlinkSync(PLUGINS, join(config, 'cli-plugins'))
    mkdirSync(join(daemon.directory, 'exec'), { recursive: true })
    execFileSync('mount', ['-t', 'tmpfs', 'exec', join(daemon.directory, 'exec')])
    await daemon.start()
    await daemon.importBox(['sh', 'cat', 'echo', 'ls', 'stat', 'sleep', 'false', 'true'])
  })
  after(() => machine.remove())

  const env = (): NodeJS.ProcessEnv => ({
    DOCKER_HOST: `unix://${daemon.socket}`,
    DOCKER_CONFIG: config,
    HOME: machine.directory,
    TMPDIR: machine.directory,
  })
  const tryDocker = (args: readonly string[], input?: string): Promise<CommandResult> =>
    runCommand(DOCKER, args, { env: env(), ...(input === undefined ? {} : { input }) })

  async function docker(...args: readonly string[]): Promise<string> {
    const { status, stdout, stderr } = await tryDocker(args)
    assert.equal(status, 0, `docker ${args.join(' ')}: ${stdout}${stderr}`)
    return `${stdout}${stderr}`.trim()
  }
  /** `docker build` runs this if the plugin is installed for all users. docker 20.10 needs the explicit command. */
  const build = (...args: readonly string[]): Promise<string> =>
    docker('buildx', 'build', '--progress', 'plain', '--network', 'none', ...args)
  const refusal = async (...args: readonly string[]): Promise<string> => {
    const { status, stderr } = await tryDocker(['buildx', 'build', '--progress', 'plain', ...args])
    assert.notEqual(status, 0)
    return stderr
  }

  function contextOf(files: Readonly<Record<string, string>>): string {
    const directory = mkdtempSync(join(machine.directory, 'context-'))
    for (const [name, content] of Object.entries(files)) {
      mkdirSync(dirname(join(directory, name)), { recursive: true })
      writeFileSync(join(directory, name), content)
    }
    return directory
  }

  test('an image is built from the context, and its steps are cached', async () => {
    const context = contextOf({
      'a.txt': 'one',
      'd/b.txt': 'two',
      'left-out': 'x',
      '.dockerignore': 'left*\n',
      Dockerfile:
        '# syntax=docker/dockerfile:1\nFROM box:1 AS base\nARG WHO\nRUN echo hello $WHO >/said\nFROM box:1 AS skipped\nRUN exit 1\nFROM box:1\nCOPY . /c\nWORKDIR /c\nCOPY --from=base /said .\nRUN ls; echo odd >&2\nCMD ["cat", "said"]\n',
    })
    const id = join(machine.directory, 'id')
    const first = await build(
      '-t',
      'web',
      '-t',
      'web:2',
      '--build-arg',
      'WHO=you',
      '--label',
      'l=1',
      '--iidfile',
      id,
      context,
    )
    assert.match(first, /^#\d+ \[base 2\/2\] RUN echo hello \$WHO >\/said\n#\d+ DONE/m)
    assert.match(
      first,
      /^#\d+ \[stage-2 5\/5\] RUN ls; echo odd >&2\n(?:#\d+ [\d.]+ (?:Dockerfile|a\.txt|d|said|odd)\n){5}#\d+ DONE/m,
    )
    assert.match(first, /naming to web:2 done/)
    assert.equal(await docker('run', '--rm', '--network', 'none', 'web:2'), 'hello you')
    assert.equal(
      await docker('image', 'inspect', '-f', '{{.Id}} {{.Config.Labels.l}}', 'web'),
      `${readFileSync(id, 'utf8')} 1`,
    )
    const again = await build('-t', 'web', '--build-arg', 'WHO=you', '--label', 'l=1', context)
    assert.equal(again.match(/^#\d+ CACHED$/gm)?.length, 5)
    assert.equal(
      await docker('buildx', 'build', '-q', '--build-arg', 'WHO=you', '--label', 'l=1', context),
      readFileSync(id, 'utf8'),
    )
  })

  test('a secret is available only to its command', async () => {
    const secret = join(machine.directory, 'password')
    writeFileSync(secret, 'never-on-a-disk')
    const context = contextOf({
      Dockerfile:
        'FROM box:1\nRUN --mount=type=secret,id=p,mode=0440 stat -c %a /run/secrets/p && cat /run/secrets/p | sh -c "read x; echo \\${#x}" >/length || true\n',
    })
    assert.match(await build('-t', 'secret', '--secret', `id=p,src=${secret}`, context), /^#\d+ [\d.]+ 440$/m)
    assert.equal(
      await docker('run', '--rm', '--network', 'none', 'secret', 'sh', '-c', 'cat /length; ls -d /run || echo none'),
      `${'never-on-a-disk'.length}\nnone\nls: /run: No such file or directory`,
    )
    assert.deepEqual(await findFilesWith('never-on-a-disk', join(daemon.directory, 'data')), [])
    assert.match(
      await refusal(contextOf({ Dockerfile: 'FROM box:1\nRUN --mount=type=secret,id=q,required=true true' })),
      /secret q: not found/,
    )
  })

  const run = (image: string, command: string): Promise<string> =>
    docker('run', '--rm', '--network', 'none', image, 'sh', '-c', command)

  test('a secret in a variable is neither on the disk nor in the description of its container', async () => {
    const secret = join(contextOf({ token: 'only-in-memory' }), 'token')
    const Dockerfile = `FROM box:1
      ENV T=own
      RUN --mount=type=secret,id=t,env=T --mount=type=secret,id=none,env=N \\
        echo \${#T} "[\${N-unset}]" /run/secret* >/seen; until [ -e /go ]; do sleep 0.1; done
      RUN echo $T >>/seen`
    const building = build('-t', 'variable', '--secret', `id=t,src=${secret}`, contextOf({ Dockerfile }))
    await Promise.race([building, eventually('the command runs', async () => (await docker('ps', '-q')) !== '')])
    const id = await docker('ps', '-q')
    const described = await docker('inspect', id)
    const stored = await findFilesWith('only-in-memory', join(daemon.directory, 'data'))
    await tryDocker(['exec', id, 'sh', '-c', 'echo >/go'])
    assert.doesNotMatch(described + (await building), /only-in-memory/)
    assert.deepEqual(stored, [])
    assert.equal(await run('variable', 'cat /seen'), '14 [] /run/secret*\nown')
  })

  test('the flags of COPY that are newer than dockerd 26.1 follow the reference', async () => {
    const Dockerfile = `FROM box:1
      ARG MODE=u=rwX,go=
      COPY --chmod=+x top.txt /o/x
      COPY --chmod=$MODE a /o/private/
      COPY --parents **/*.json /o/all/
      COPY --parents a/./b/*.txt /o/pivot
      COPY --exclude=*.txt top* /o/some/`
    const files = { 'top.txt': '', 'top.json': '', 'a/b/c.json': '', 'a/b/d.txt': '' }
    await build('-t', 'newer', contextOf({ ...files, Dockerfile }))
    const listed = await run('newer', "cd /o; stat -c '%n %a' private/b $(busybox find * -type f)")
    assert.deepEqual(listed.split('\n').sort(), [
      'all/a/b/c.json 644',
      'all/top.json 644',
      'pivot/b/d.txt 644',
      'private/b 700',
      'private/b/c.json 600',
      'private/b/d.txt 600',
      'some/top.json 644',
      'x 755',
    ])
  })

  test('essaim build sends named contexts, and keeps them and a Dockerfile from elsewhere out of the main one', async () => {
    const more = contextOf({ a: '', b: '', '.dockerignore': 'b\n.*' })
    const outside = contextOf({ web: 'FROM base\nCOPY . /o/\nCOPY --from=more . /o/', 'web.dockerignore': 'd' })
    const flags = [`--build-context=more=${more}`, '--build-context=base=docker-image://box:1', `--file=${outside}/web`]
    const args = ['build', '-t', 'named', ...flags, contextOf({ c: '', d: '' })]
    const { status, stderr } = await runCommand(join(PRODUCT, 'bin/essaim'), args, { env: env() })
    assert.equal(status, 0, stderr)
    assert.equal(await run('named', 'ls -A /o'), 'a\nc')
  })

  test('a target of bake starts from the result of another one, and fails with it', async () => {
    const parent = contextOf({ Dockerfile: 'FROM box:1\nARG V\nENV V=$V\nRUN [ $V != bad ] && echo $V >/v' })
    const child = contextOf({ Dockerfile: 'FROM shared\nCOPY --from=shared /v /w' })
    const target = {
      parent: { context: parent },
      child: { context: child, contexts: { shared: 'target:parent' }, tags: ['linked'] },
    }
    const bake = (value: string): Promise<CommandResult> =>
      tryDocker(['buildx', 'bake', '-f', '-', '--set', `parent.args.V=${value}`, 'child'], JSON.stringify({ target }))
    for (const value of ['1', '2']) {
      const { status, stderr } = await bake(value)
      assert.equal(status, 0, stderr)
      assert.equal(await run('linked', 'echo $V; cat /w'), `${value}\n${value}`)
    }
    const failed = await bake('bad')
    assert.notEqual(failed.status, 0)
    assert.match(failed.stderr, /exit code: 1/)
  })

  test('docker compose builds with additional_contexts', async () => {
    const web = {
      image: 'composed',
      build: { context: 'web', additional_contexts: { lib: './lib', base: 'docker-image://box:1' } },
    }
    const project = contextOf({
      'compose.yaml': JSON.stringify({ name: 'more', services: { web } }),
      'web/Dockerfile': 'FROM base\nCOPY --from=lib a /',
      'lib/a': 'shared',
    })
    await docker('compose', '--project-directory', project, 'build')
    assert.equal(await run('composed', 'cat /a'), 'shared')
  })

  test('a failure names the step, and shows the lines around it', async () => {
    const failed = await refusal(contextOf({ Dockerfile: 'FROM box:1\nRUN echo before; false\n' }))
    assert.match(failed, /ERROR: process "\/bin\/sh -c echo before; false" did not complete successfully: exit code: 1/)
    assert.match(failed, /^Dockerfile:2\n-+\n {3}1 \| {5}FROM box:1\n {3}2 \| >>> RUN echo before; false$/m)
    assert.match(
      await refusal(contextOf({ Dockerfile: 'FROM box:1\nRUNN x\n' })),
      /dockerfile parse error on line 2: unknown instruction: RUNN/,
    )
    assert.equal(await docker('ps', '-aq'), '')
  })

  test('the result can be exported as a directory or an archive', async () => {
    const context = contextOf({
      a: 'one',
      'd/b': 'two',
      'd-e/c': 'three',
      unused: 'x',
      Dockerfile: 'FROM scratch\nCOPY a d-e /\nCOPY d /d/\n',
    })
    const output = join(machine.directory, 'output')
    assert.match(await build('-o', output, context), /transferring context: 11B/)
    assert.deepEqual(readdirSync(output, { recursive: true }).sort(), ['a', 'c', 'd', 'd/b'])
    assert.equal(readFileSync(join(output, 'd/b'), 'utf8'), 'two')
    await build('-o', `type=tar,dest=${output}.tar`, context)
    const { stdout } = await runCommand('tar', ['-tf', `${output}.tar`])
    assert.deepEqual(stdout.trim().split('\n'), ['a', 'c', 'd/', 'd/b'])
  })

  test('an exported directory has no host files, although a link is named like a directory that is not UTF-8', async () => {
    const hidden = contextOf({ secret: 'of the host' })
    const plant = `d=$(busybox printf '/out/\\377') && busybox mkdir -p $d && echo own >$d/secret && busybox ln -s ${hidden} /out/\uFFFD`
    const context = contextOf({ Dockerfile: `FROM box:1 AS a\nRUN ${plant}\nFROM scratch\nCOPY --from=a /out /\n` })
    const output = join(machine.directory, 'bytes')
    await build('-o', output, context)
    assert.equal(readFileSync(Buffer.from(`${output}/\xFF/secret`, 'latin1'), 'utf8'), 'own\n')
  })

  test('a .dockerignore may be longer than the usual limit for headers', async () => {
    await build(contextOf({ Dockerfile: 'FROM scratch\nCOPY . /', '.dockerignore': `${'a'.repeat(99)}\n`.repeat(999) }))
  })

  test("RUN --network=host needs the user's permission", async () => {
    const context = contextOf({ Dockerfile: 'FROM box:1\nRUN --network=host true\n' })
    assert.match(await refusal(context), /network\.host is not allowed/)
    await build('--allow', 'network.host', context)
  })

  test('docker without buildx finds the progress in the response, and its session ends', async () => {
    const context = contextOf({ a: 'one', Dockerfile: 'FROM box:1\nCOPY a /old\nRUN cat /old; false\n' })
    const { status, stderr } = await runCommand(DOCKER_20_10, ['build', '--progress', 'plain', context], {
      env: { ...env(), DOCKER_CONFIG: join(machine.directory, 'docker-20.10'), DOCKER_BUILDKIT: '1' },
    })
    assert.equal(status, 1)
    assert.match(
      stderr,
      /\[3\/3\] RUN cat \/old; false\n[\s\S]* one\n?[\s\S]*did not complete successfully: exit code: 1/,
    )
  })

  test('interrupting the client cancels the build', async () => {
    const client = spawn(
      DOCKER,
      ['buildx', 'build', '--progress', 'plain', contextOf({ Dockerfile: 'FROM box:1\nRUN echo begun; sleep 1000' })],
      { env: { ...process.env, ...env() }, stdio: 'ignore', detached: true },
    )
    assert.ok(client.pid)
    await eventually('the command runs', async () => (await docker('ps', '-q')) !== '')
    // Signal the process group, as a terminal does. docker 20.10 does not forward signals to its plugin.
    process.kill(-client.pid, 'SIGINT')
    await eventually('its container is gone', async () => (await docker('ps', '-aq')) === '')
  })

  test('a Dockerfile or a whole context comes on standard input', async () => {
    const given = await tryDocker(['buildx', 'build', '-t', 'typed', '-'], 'FROM box:1\nRUN echo typed >/t')
    assert.equal(given.status, 0, given.stderr)
    assert.equal(await docker('run', '--rm', '--network', 'none', 'typed', 'cat', '/t'), 'typed')
  })

  test('the builder and its cache can be looked at, and pruned', async () => {
    assert.match(await docker('buildx', 'inspect'), /Status: +running[\s\S]*Platforms: +linux\//)
    await build(contextOf({ Dockerfile: 'FROM box:1\nRUN echo more >/more' }))
    assert.match(await docker('buildx', 'du'), /^Reclaimable:\s+\d/m)
    await docker('buildx', 'prune', '-af')
    assert.match(await docker('buildx', 'du'), /^Total:\s+0B$/m)
  })

  test('a command signs with a key that stays with the client', async () => {
    const key = join(machine.directory, 'key')
    execFileSync('ssh-keygen', ['-q', '-t', 'ed25519', '-N', '', '-f', key])
    const context = contextOf({
      'root/key.pub': readFileSync(`${key}.pub`, 'utf8'),
      Dockerfile: `FROM box:1
        COPY root /
        RUN --mount=type=ssh,id=other echo "other: [$(ls $SSH_AUTH_SOCK)]"
        USER 7
        RUN --mount=type=ssh,required,uid=7 /usr/bin/ssh-add -T /key.pub && stat -c '%n %a %u' $SSH_AUTH_SOCK`,
    })
    const libraries = execFileSync('ldd', ['/usr/bin/ssh-add'], { encoding: 'utf8' }).match(/\/\S+/g) ?? []
    for (const file of ['/usr/bin/ssh-add', ...libraries]) {
      mkdirSync(join(context, 'root', dirname(file)), { recursive: true })
      copyFileSync(file, join(context, 'root', file))
    }
    const said = await build('--ssh', `default=${key}`, '-t', 'signed', context)
    assert.match(said, /other: \[\]/)
    assert.match(said, /\/run\/buildkit\/ssh_agent\.0 600 7/)
    const traces = 'echo "[$SSH_AUTH_SOCK]" /run/buildki*'
    assert.equal(await docker('run', '--rm', '--network', 'none', 'signed', 'sh', '-c', traces), '[] /run/buildki*')
    assert.match(await refusal('--no-cache', '--network', 'none', context), /no SSH key "default" forwarded/)
  })

  /** Returns an instruction that ends only if another stage runs at the same time. */
  const meeting = (own: string, other: string): string =>
    `RUN --mount=type=cache,target=/m echo >/m/${own}; until [ -e /m/${other} ]; do sleep 0.1; done`
  const JOINED = 'FROM box:1\nCOPY --from=a /a /\nCOPY --from=b /b /'

  test('independent stages run at the same time, each with its own arguments', async () => {
    const stage = (own: string, other: string): string =>
      `FROM box:1 AS ${own}\nARG WHO=${own}\n${meeting(own, other)}\nRUN echo $WHO >/${own}\n`
    await build('-t', 'met', contextOf({ Dockerfile: stage('a', 'b') + stage('b', 'a') + JOINED }))
    assert.equal(await docker('run', '--rm', '--network', 'none', 'met', 'cat', '/a', '/b'), 'a\nb')
  })

  test('a stage that fails ends the others, and the error names its line', async () => {
    const Dockerfile = `FROM box:1 AS a\n${meeting('c', 'never')}\nFROM box:1 AS b\n${meeting('d', 'c')}; exit 3\n${JOINED}`
    const said = await refusal('--network', 'none', contextOf({ Dockerfile }))
    for (const expected of [/CANCELED/, /^Dockerfile:4$/m, /exit code: 3/]) assert.match(said, expected)
    assert.equal(await docker('ps', '--all', '--quiet'), '')
  })

  test('each kind of change in a kept context gives another image', async () => {
    const context = contextOf({ Dockerfile: 'FROM scratch\nCOPY . /', 'd/a': '1', 'd/b': '1' })
    const image = (): Promise<string> => docker('buildx', 'build', '--quiet', context)
    const ids = [await image(), await image()]
    writeFileSync(join(context, 'd/a'), '2')
    ids.push(await image())
    chmodSync(join(context, 'd'), 0o700)
    ids.push(await image())
    rmSync(join(context, 'd'), { recursive: true })
    ids.push(await image())
    assert.deepEqual(
      ids.map((id) => ids.indexOf(id)),
      [0, 0, 2, 3, 4],
    )
  })

  /** buildx 0.13 has no command `history`, so this makes its calls. */
  async function withControl<T>(use: (control: ControlClient) => Promise<T>): Promise<T> {
    const control = new ControlClient(`unix://${daemon.socket}`, credentials.createInsecure())
    return await use(control).finally(() => control.close())
  }
  const history = (): Promise<BuildHistoryRecord[]> =>
    withControl(
      (control) =>
        control
          .listenBuildHistory({ ref: '', activeOnly: false, earlyExit: true })
          .map(({ record }: BuildHistoryEvent) => record)
          .toArray() as Promise<BuildHistoryRecord[]>,
    )

  test('the history has the options, the error and the output of a build, also after a restart', async () => {
    const Dockerfile = 'FROM box:1\nARG WHO\nRUN echo hello $WHO; false https://ann:secret@a.test'
    const args = ['WHO=history', 'http_proxy=http://ann:secret@proxy.test'].flatMap((each) => ['--build-arg', each])
    await refusal('--network', 'none', ...args, contextOf({ Dockerfile }))
    await daemon.end()
    await daemon.start()
    const isIt = (record: BuildHistoryRecord): boolean => record.frontendAttributes['build-arg:WHO'] === 'history'
    const { ref = '', error } = (await history()).find(isIt) ?? {}
    assert.match(error?.message ?? '', /exit code: 1/)
    assert.doesNotMatch(JSON.stringify((await history()).find(isIt)), /ann:secret/)
    const log = (await withControl((control) => control.status({ ref }).toArray())) as StatusResponse[]
    assert.equal(
      Buffer.concat(log.flatMap(({ logs }) => logs.map(({ message }) => message))).toString(),
      'hello history\n',
    )
    const removal = { ref, remove: true, pinned: false }
    assert.ifError(await withControl((control) => new Promise((done) => control.updateBuildHistory(removal, done))))
    assert.ok(!(await history()).some(isIt))
  })
})
