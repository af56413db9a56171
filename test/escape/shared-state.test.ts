/** A build or an image tries to change another one, or the host, through what they share. */
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { chmodSync, existsSync, mkdirSync, readFileSync, rmSync, symlinkSync, utimesSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, describe, test } from 'node:test'
import { gzipSync } from 'node:zlib'
import type { ImagesCheckReport } from '../../src/shared/api-types/images.ts'
import { DOCKER, eventually, runCommand } from '../kit/cluster.ts'
import { paxRecords, rawMember, rawTar, type RawMember } from '../kit/raw-tar.ts'
import { AttackedHost, TIMEOUT_MS } from './attacked-host.ts'

const host = new AttackedHost('s')
const PLUGINS = '/usr/local/lib/essaim-tests/cli-plugins'
const NEEDS_BUILDX = { skip: existsSync(join(PLUGINS, 'docker-buildx')) ? false : 'docker-buildx is not there' }

/** Copies a program of the host into an image's directory, with its libraries. */
function plantProgram(tree: string, program: string): void {
  const libraries = execFileSync('ldd', [program], { encoding: 'utf8' }).match(/\/\S+/g) ?? []
  execFileSync('cp', ['--parents', '--dereference', program, ...libraries, tree])
}

/**
 * Passes a descriptor over a socket in the cache directory /c. `send FILE` opens and sends it. `hold COMMAND` receives
 * it, waits until the file /c/go exists, and runs a shell command that has it as descriptor 9.
 */
const PASS = `
  my ($SENDMSG, $RECVMSG, $DUP3) = (${process.arch === 'x64' ? '46, 47, 292' : '211, 212, 24'});
  my ($role, $what) = @ARGV;
  my ($address, $byte) = (pack('S Z108', 1, '/c/socket'), 'x');
  socket(S, 1, 2, 0) or die $!;
  open(F, -d $what ? '<' : '+<', $what) or die $! if $role eq 'send';
  my ($vector, $control) = (pack('P Q', $byte, 1), pack('Q i i i x4', 20, 1, 1, fileno(F)));
  my $message = pack('x16 P Q P Q x8', $vector, 1, $control, 24);
  if ($role eq 'send') {
    select(undef, undef, undef, 0.05) until connect(S, $address);
    exit(syscall($SENDMSG, fileno(S), $message, 0) != 1);
  }
  bind(S, $address) && syscall($RECVMSG, fileno(S), $message, 0) == 1 or die $!;
  syscall($DUP3, unpack('x16 i', $control), 9, 0);
  unlink('/c/socket');
  select(undef, undef, undef, 0.05) until unlink('/c/go');
  exec('sh', '-c', $what)`
const CACHE = '--mount=type=cache,id=meeting,target=/c'

before(async () => {
  mkdirSync(host.path('cdi'))
  mkdirSync(host.path('docker'))
  symlinkSync(PLUGINS, host.path('docker/cli-plugins'))
  await host.start(['--cdi-spec-dir', host.path('cdi')])
  await host.importImage('passer:1', (tree) => {
    plantProgram(tree, '/usr/bin/perl')
    writeFileSync(join(tree, 'pass'), PASS)
  })
})
after(() => host.remove())

/** Builds with the classic protocol, and returns the response. */
async function build(dockerfile: string, query = '', ...files: readonly RawMember[]): Promise<string> {
  const context = rawTar({ name: 'Dockerfile', data: dockerfile }, ...files)
  return (await host.call('POST', `/build?networkmode=none&forcerm=1&${query}`, context)).text
}

/** Starts a build that waits for a descriptor. Returns a function that lets it run its command. */
function holdDescriptor(command: string): () => Promise<string> {
  const holder = build(`FROM passer:1\nRUN ${CACHE} perl /pass hold '${command}'`)
  return async () => {
    await build(`FROM box:1\nRUN ${CACHE} touch /c/go # ${command}`)
    return await holder
  }
}

const read = async (Image: string, path: string): Promise<string> => (await host.run(`cat ${path}`, { Image })).output

describe('a descriptor that outlives its build', { timeout: TIMEOUT_MS }, () => {
  test('cannot change the layer that the build has made', async () => {
    const attack = holdDescriptor('echo poison >&9 && echo has-$((1+1))-written')
    await build(`FROM passer:1\nRUN ${CACHE} echo honest >/app && perl /pass send /app`, 't=victim')
    assert.match(await attack(), /has-2-written/)
    assert.equal(await read('victim', '/app'), 'honest\n')
  })

  test('cannot read a later context of the same name', NEEDS_BUILDX, async () => {
    const attack = holdDescriptor('cat /proc/self/fd/9/file; echo has-$((1+1))-read')
    await buildx('first', `FROM passer:1\nRUN ${CACHE} --mount=target=/m perl /pass send /m`, 'public')
    await buildx('second', 'FROM box:1\nRUN --mount=target=/m true', 'of the second')
    const output = await attack()
    assert.match(output, /has-2-read/)
    assert.doesNotMatch(output, /of the second/)
  })
})

/** Builds the directory `<project>/app` as the image `project`. Its `file` always has the same time. */
async function buildx(
  project: string,
  dockerfile: string,
  content: string,
  ...flags: readonly string[]
): Promise<void> {
  const context = host.path(`${project}/app`)
  mkdirSync(context, { recursive: true })
  writeFileSync(join(context, 'Dockerfile'), dockerfile)
  writeFileSync(join(context, 'file'), content)
  utimesSync(join(context, 'file'), 1, 1)
  const env = { DOCKER_HOST: `unix://${host.daemon.socket}`, DOCKER_CONFIG: host.path('docker'), HOME: host.path('') }
  const args = ['buildx', 'build', '--network', 'none', '-t', project, ...flags, context]
  const { status, stderr } = await runCommand(DOCKER, args, { env })
  assert.equal(status, 0, stderr)
}

describe('--no-cache reuses nothing', () => {
  test('not even a file of another context with the same path, size, mode and time', NEEDS_BUILDX, async () => {
    await buildx('one', 'FROM box:1\nCOPY file /', 'poison')
    await buildx('two', 'FROM box:1\nCOPY file /', 'honest', '--no-cache')
    assert.equal(await read('two', '/file'), 'honest')
    // test/attacks.md lists this as something that a build can do.
    await buildx('three', 'FROM box:1\nCOPY file /', 'honest')
    assert.equal(await read('three', '/file'), 'poison')
  })

  test('not even the directory of a cache mount', async () => {
    const run = 'RUN --mount=type=cache,id=packages,target=/c'
    await build(`FROM box:1\n${run} echo poison >>/c/f`)
    await build(`FROM box:1\n${run} echo honest >>/c/f\n${run} cp /c/f /f`, 'nocache=1&t=fresh')
    assert.equal(await read('fresh', '/f'), 'honest\n')
  })
})

test('CVE-2025-23266: a CDI hook gets no variable, directory or descriptor from the container', async () => {
  const stages = ['prestart', 'createRuntime', 'createContainer', 'poststart', 'poststop']
  const hooks = stages.flatMap((hookName) =>
    [undefined, [], ['OWN=1']].map((env, index) => {
      const script = `{ echo "$0 $(pwd -P) $OWN$FROM_IMAGE"; ls -l /proc/self/fd/; } >${host.path(`${hookName}-${index}`)}`
      return { hookName, env, path: '/bin/sh', args: ['named', '-c', script] }
    }),
  )
  const devices = [{ name: 'a', containerEdits: { hooks } }]
  writeFileSync(host.path('cdi/a.json'), JSON.stringify({ cdiVersion: '0.7.0', kind: 'test.org/hook', devices }))
  // The loader prints its statistics to a file of the host if it gets these variables.
  await host.importImage('preloader:1', () => undefined, [
    `ENV FROM_IMAGE=yes LD_DEBUG=statistics LD_DEBUG_OUTPUT=${host.path('loader')}`,
  ])
  const DeviceRequests = [{ Driver: 'cdi', DeviceIDs: ['test.org/hook=a'] }]
  assert.equal((await host.run('true', { Image: 'preloader:1', HostConfig: { DeviceRequests } })).status, 0)
  await eventually('the last hook', async () => existsSync(host.path('poststop-2')))
  for (const stage of stages) {
    for (const [index, own] of ['', '', '1'].entries()) {
      const [first, ...descriptors] = readFileSync(host.path(`${stage}-${index}`), 'utf8').split('\n')
      assert.equal(first, `named / ${own}`, stage)
      assert.doesNotMatch(descriptors.join('\n'), /overlay2|-> \/sys/, stage)
    }
  }
  assert.equal(execFileSync('find', [host.path(''), '-maxdepth', '1', '-name', 'loader*']).length, 0)
})

describe('tar extracts only the entries that Essaim has checked', () => {
  const hidden = rawMember({ name: 'hidden' })
  const sparse = { 'GNU.sparse.major': '1', 'GNU.sparse.minor': '0', 'GNU.sparse.realsize': '9' }
  const archives: Readonly<Record<string, readonly RawMember[]>> = {
    'a global size': [
      { name: 'g', type: 'g', data: paxRecords({ size: '0' }) },
      { name: 'a', data: hidden },
    ],
    'a global name': [{ name: 'g', type: 'g', data: paxRecords({ path: 'hidden' }) }, { name: 'a' }],
    "Solaris' extended header": [
      { name: 'x', type: 'X', data: paxRecords({ size: '0' }) },
      { name: 'a', data: hidden },
    ],
    'the content of a pipe': [{ name: 'a', type: '6', data: hidden }],
    'a long name after a pax name': [
      { name: 'x', type: 'x', data: paxRecords({ path: 'hidden' }) },
      { name: 'L', type: 'L', data: 'a' },
      { name: 'b' },
    ],
    'a sparse map that is longer than its file': [
      { name: 'a', pax: sparse, data: '2\n0\n1\n8\n1\n'.padEnd(514, '\0') },
      { name: 'b', data: hidden },
    ],
  }
  for (const [name, members] of Object.entries(archives)) {
    test(`in a context, an added archive and a layer with ${name}`, async () => {
      const archive = rawTar(...members)
      const list = `RUN echo found-$(ls /x | grep -c hidden) # ${name}`
      const refusedOrClean = /found-0|invalid tar header/
      const added = await build(`FROM box:1\nADD a.tar /x/\n${list}`, '', { name: 'a.tar', data: archive })
      // ADD copies a file that is no archive.
      assert.match(added, refusedOrClean)
      const dockerfile = rawMember({ name: 'Dockerfile', data: `FROM box:1\nCOPY . /x/\n${list}` })
      const context = await host.daemon.call('POST', '/build?networkmode=none', Buffer.concat([dockerfile, archive]))
      assert.match(context.text, refusedOrClean)
      const imported = await host.daemon.call('POST', '/images/create?fromSrc=-&repo=layer', archive)
      if (!imported.text.includes('invalid tar header'))
        assert.match(await build(`FROM box:1\nCOPY --from=layer / /x/\n${list}`), /found-0/)
    })
  }

  test('and cannot be made to take more than 256 MiB', async () => {
    const directory = rawMember({ name: 'd', type: '5', pax: { 'SCHILY.xattr.user.a': 'a'.repeat(1_000_000) } })
    const directories = Array.from({ length: 300 }, (_, index) => [
      directory.subarray(0, -512),
      rawMember({ name: `d${index}`, type: '5' }),
    ])
    const { text } = await host.daemon.call('POST', '/images/create?fromSrc=-', Buffer.concat(directories.flat()))
    assert.match(text, /memory exhausted/)
    const archive = { name: 'a.tar', data: gzipSync(Buffer.concat(directories.flat()), { level: 1 }) }
    assert.match(await build('FROM scratch\nADD a.tar /', '', archive), /memory exhausted/)
  })
})

describe('a cached step is not reused', () => {
  test('for a file, after a directory that holds only this file', async () => {
    const data = rawTar({ name: 'unpacked' })
    const other = { name: 'y' }
    await build('FROM box:1\nADD d y /dst/', '', { name: 'd/x.tar', data }, other)
    await build('FROM box:1\nADD x.tar y /dst/', 't=added', { name: 'x.tar', data }, other)
    assert.equal((await host.run('ls /dst', { Image: 'added' })).output, 'unpacked\ny\n')
  })

  test('for a mounted directory with another mode, or with a pipe in it', async () => {
    const dockerfile = 'FROM box:1\nRUN --mount=source=d,target=/m true'
    const directory: RawMember = { name: 'd', type: '5', mode: 0o755 }
    await build(dockerfile, '', directory)
    assert.match(await build(dockerfile, '', directory), /Using cache/)
    assert.doesNotMatch(await build(dockerfile, '', { ...directory, mode: 0o700 }), /Using cache/)
    assert.doesNotMatch(await build(dockerfile, '', directory, { name: 'd/pipe', type: '6' }), /Using cache/)
  })
})

describe('system check --images', () => {
  const check = (): ReturnType<typeof runCommand> =>
    runCommand(process.execPath, [
      join(import.meta.dirname, '../../dist/essaim.cjs'),
      '-H',
      `unix://${host.daemon.socket}`,
      'system',
      'check',
      '--images',
    ])
  let layer = ''
  let diffId = ''

  before(async () => {
    const files = 'mkdir /d && echo honest >/d/app && ln -s app /d/link && rm /bin/yes'
    await build(`FROM box:1\nRUN ${files}`, 't=shop')
    const id = await host.create('true', { Image: 'shop' })
    const { GraphDriver } = (await host.call('GET', `/containers/${id}/json`)).json<{
      GraphDriver: { Data: { LowerDir: string } }
    }>()
    layer = GraphDriver.Data.LowerDir.split(':')[1] ?? ''
    diffId =
      (await host.call('GET', '/images/shop/json')).json<{ RootFS: { Layers: string[] } }>().RootFS.Layers[1] ?? ''
    for (const image of ['passer:1', 'victim']) await host.daemon.call('DELETE', `/images/${image}?force=1`)
    await host.call('POST', '/build/prune?all=1')
    await host.call('POST', '/images/prune')
  })

  test('finds nothing in intact images', async () => {
    const { status, stdout } = await check()
    assert.match(stdout, /^Layers: [1-9]\d* intact, 0 repaired, 0 not checked/)
    assert.equal(status, 0)
  })

  test('repairs changed, added and missing files, modes, links and deletions', async () => {
    for (const [damage, detail] of [
      [() => writeFileSync(join(layer, 'd/app'), 'poison\n'), '"/d/app" has other content'],
      [() => writeFileSync(join(layer, 'd/more'), ''), '"/d/more" was added'],
      [() => chmodSync(join(layer, 'd/app'), 0o4755), '"/d/app" has another type, size, owner or mode'],
      [
        () => execFileSync('ln', ['-sf', 'bad', join(layer, 'd/link')]),
        '"/d/link" has another type, size, owner or mode',
      ],
      [() => rmSync(join(layer, 'bin/yes')), '"/bin/yes" is missing'],
    ] as const) {
      damage()
      const { Findings } = (await host.call('POST', '/images/check')).json<ImagesCheckReport>()
      assert.deepEqual(
        Findings.map(({ State, Detail, Images }) => [State, Detail, Images]),
        [['repaired', detail, ['shop:latest']]],
      )
    }
    assert.equal(await read('shop', '/d/link'), 'honest\n')
  })

  test('leaves running containers their files, and names them for a restart', async () => {
    writeFileSync(join(layer, 'd/app'), 'poison\n')
    const id = await host.launch('sleep 1000', { Image: 'shop' })
    const { status, stdout } = await check()
    assert.match(stdout, new RegExp(`restart these containers.*: ${id.slice(0, 12)}\n`))
    assert.equal(status, 1)
    assert.equal(await read('shop', '/d/app'), 'honest\n')
    await host.daemon.end()
    await host.daemon.start()
    assert.equal((await host.exec(id, ['cat', '/d/link'])).output, 'poison\n')
    await host.call('POST', `/containers/${id}/restart?t=0`)
    assert.equal((await host.exec(id, ['cat', '/d/link'])).output, 'honest\n')
  })

  test('fails for a layer whose archive is corrupt, and keeps its files', async () => {
    const blob = join(host.daemon.directory, 'data/content', diffId.replace(':', '/'))
    writeFileSync(blob, readFileSync(blob, 'latin1').replace('honest', 'poison'), 'latin1')
    const { status, stdout } = await check()
    assert.match(stdout, /cannot check layer \w+: its archive is corrupt.*\n {2}images: shop:latest/)
    assert.equal(status, 1)
    assert.equal(await read('shop', '/d/app'), 'honest\n')
  })
})
