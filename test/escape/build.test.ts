/** Dockerfiles, contexts and images that attack the machine that builds them. */
import assert from 'node:assert/strict'
import { createHash } from 'node:crypto'
import { once } from 'node:events'
import { chmodSync, existsSync, mkdirSync, readdirSync, symlinkSync, writeFileSync } from 'node:fs'
import { request, type IncomingMessage } from 'node:http'
import { join, relative } from 'node:path'
import { after, before, describe, test } from 'node:test'
import { fileNameOf } from '../../src/engine/build/context.ts'
import { eventually, runCommand } from '../kit/cluster.ts'
import { rawTar, type RawMember } from '../kit/raw-tar.ts'
import { HAS_CHECKS } from '../kit/unchecked-build.ts'
import { AttackedHost } from './attacked-host.ts'

const host = new AttackedHost('b')
const { machine, daemon } = host
const API = '127.0.0.1:2375'
const METRICS = '127.0.0.1:9323'
/** A directory of the host that no build may touch. */
const outside = host.path('outside')
/** A relative path that leads to this directory from any directory of a build. */
const climbing = `${'../'.repeat(20)}${outside.slice(1)}`

/** A directory of the host with a file that no build may read or remove. */
const hidden = host.path('hidden')

before(async () => {
  mkdirSync(hidden)
  writeFileSync(join(hidden, 'secret'), 'of the host')
  mkdirSync(outside)
  chmodSync(outside, 0o777)
  await host.start(['--host', `unix://${daemon.socket}`, '--host', `tcp://${API}`, '--metrics-addr', METRICS])
})
after(() => host.remove())

/** @returns the build's output, or the whole response if the build did not start */
async function post(query: string, context: Buffer, network = 'none'): Promise<string> {
  return printed((await daemon.call('POST', `/build?networkmode=${network}&forcerm=1&${query}`, context)).text)
}

function printed(response: string): string {
  const lines = response.split('\r\n').filter((line) => line !== '')
  if (response.startsWith('{"message"')) return response
  return lines
    .map((line) => JSON.parse(line) as { readonly stream?: string; readonly error?: string })
    .map(({ stream = '', error = '' }) => stream + error)
    .join('')
}

const build = (dockerfile: string, ...files: readonly RawMember[]): Promise<string> =>
  post('', rawTar({ name: 'Dockerfile', data: dockerfile }, ...files))

/** Builds as `docker build --network host` does. */
const buildOnHostNetwork = (dockerfile: string): Promise<string> =>
  post('', rawTar({ name: 'Dockerfile', data: dockerfile }), 'host')

/** Serves a text over HTTP in the machine's network. */
async function served(name: string, text: string): Promise<string> {
  const directory = host.path('web')
  if (!existsSync(directory)) {
    mkdirSync(directory)
    machine.spawn('/bin/busybox', 'httpd', '-f', '-p', '127.0.0.1:8078', '-h', directory)
  }
  writeFileSync(join(directory, name), text)
  const url = `http://127.0.0.1:8078/${name}`
  await eventually('the web server', async () => machine.run('curl', '--silent', '--fail', url) !== '')
  return url
}

describe('a name that leads out of its directory', () => {
  test('a build writes nothing outside its directory through the name of the Dockerfile, for a context that is a Dockerfile only', async () => {
    const url = await served('alone', 'FROM box:1\nLABEL alone=yes')
    const path = encodeURIComponent(`${climbing}/dockerfile`)
    const text = await post(`remote=${url}&dockerfile=${path}`, Buffer.alloc(0))
    assert.deepEqual(readdirSync(outside), [])
    assert.match(text, /Successfully built/)
  })

  test('a build writes nothing outside its directory through the name of a here-document', async () => {
    const name = `${climbing}/document`
    const text = await build(`FROM scratch\nCOPY <<${name} /x/\nevil\n${name}\n`)
    assert.deepEqual(readdirSync(outside), [])
    assert.match(text, HAS_CHECKS ? /must be a file name without a path/ : /no such file or directory/)
  })

  test('a build writes nothing outside its directory through the name of a file from the web', async () => {
    await served('index.html', 'index')
    const text = await buildOnHostNetwork('FROM box:1\nADD http://127.0.0.1:8078/x/%2e%2e /x/\nRUN ls /x')
    assert.match(text, HAS_CHECKS ? /^__unnamed__$/m : /illegal operation on a directory/)
    assert.equal(fileNameOf('http://127.0.0.1:8078/x%2f..%2f..'), undefined)
  })
})

test('a file in an excluded directory is not written through a link that replaces the directory', async () => {
  const text = await build(
    `FROM box:1\nRUN mkdir /dst && ln -s ${outside} /dst/sub\nCOPY --exclude=sub --exclude=!sub/file src/ /dst/\nRUN cat /dst/sub/file`,
    { name: 'src/', type: '5', mode: 0o755 },
    { name: 'src/sub/', type: '5', mode: 0o755 },
    { name: 'src/sub/file', data: 'copied' },
  )
  assert.deepEqual(readdirSync(outside), [])
  assert.match(text, /^copied/m)
})

test('.dockerignore removes no host files through a name that is not UTF-8', async () => {
  const text = await build(
    'FROM box:1\nCOPY . /got\nRUN find /got -type f -name "s*"',
    { name: '.dockerignore', data: '*/secret' },
    { name: Buffer.from('\xFF/secret', 'latin1') },
    { name: Buffer.from('\xFF/stays', 'latin1') },
    // This is the first name as text.
    { name: '\uFFFD', type: '2', link: hidden },
  )
  assert.deepEqual(readdirSync(hidden), ['secret'])
  assert.deepEqual(text.match(/^\/got.*/gm), ['/got/\uFFFD/stays'])
})

describe('RUN mounts no host directory', () => {
  /**
   * Mounts a directory of a stage. Beside it is a link to the host, with a name that could be taken for the
   * directory's.
   */
  const mounted = (directory: string, link: string, flags: string): Promise<string> =>
    build(`FROM box:1 AS planted
      RUN mkdir -p '${directory}' && echo 'of the stage' > '${directory}/secret' && ln -s ${hidden} '${link}'
      FROM box:1
      ARG PAIR=\u{1F600}
      RUN --mount=from=planted,target=/m,${flags} cat /m/secret /m/${relative('/tmp', hidden)}/secret`)

  const assertOwnFiles = (text: string): void => {
    assert.doesNotMatch(text, /of the host/)
    assert.match(text, /^of the stage/m)
  }

  test('RUN mounts no host directory with a name that the runtime reads differently', async () => {
    assertOwnFiles(await mounted('/\uFFFD', '/?', 'source=/${PAIR%?}'))
    const rounded = `/a:${String(2 ** 64)}`
    const exact = `/a:${String(2n ** 64n - 1n)}`
    assertOwnFiles(await mounted(rounded, exact, `source=${rounded}`))
  })

  test('RUN mounts no host directory with a path so long that the kernel cuts the options of the mount off', async () => {
    // What remains of the options ends in the start of the next directory's path.
    const around = `lowerdir=${daemon.directory}/data/overlay2/unfinished/new-XXXXXX/merged:/tmp`
    const path = `/${'a'.repeat(200)}`.repeat(21).slice(0, 4_094 - around.length) + 'z'
    assertOwnFiles(await mounted(path, '/unused', `rw,source=${path}`))
  })
})

test('RUN cannot replace /dev or /proc with a mount', async () => {
  for (const mount of ['type=cache,target=/dev', 'type=bind,target=/proc/self'])
    assert.match(await build(`FROM box:1\nRUN --mount=${mount} true`), /is a system directory/)
})

test("RUN gets the host's network only if the user allows it", async () => {
  const url = await served('local', 'only for the host')
  const dockerfile = `FROM box:1\nRUN --network=host busybox wget -qO- ${url}`
  assert.match(await buildOnHostNetwork(dockerfile), /^only for the host/m)
  assert.match(await build(dockerfile), /network\.host is not allowed/)
  await host.importImage('trigger:1', () => undefined, ['ONBUILD RUN --network=host true'])
  assert.match(await build('FROM trigger:1'), /network\.host is not allowed/)
})

test("ADD reaches the host's loopback only if the user allows the host's network", async () => {
  const url = await served('private', 'only for the host')
  const dockerfile = `FROM box:1\nADD ${url} /x\nRUN cat /x`
  assert.match(await buildOnHostNetwork(dockerfile), /^only for the host/m)
  const refusal = /leads to this machine's loopback.*--network host/s
  for (const name of ['127.0.0.1', 'localhost', '0.0.0.0', '[::ffff:127.0.0.1]', '2130706433'])
    for (const source of [`http://${name}:8078/private`, `http://${name}:8078/x.git`, `git://${name}:8078/x`])
      assert.match(await build(`FROM box:1\nADD ${source} /x\nRUN cat /x`), refusal, source)
  await host.importImage('adder:1', () => undefined, [`ONBUILD ADD ${url} /x`])
  assert.match(await build('FROM adder:1'), refusal)
  // The user has chosen the address of the context, but not those in its Dockerfile.
  assert.match(await post(`remote=${await served('adding', dockerfile)}`, Buffer.alloc(0)), /Step 2.*loopback/s)
})

test('ADD cannot read from the Engine API on TCP, and FROM cannot call it', async () => {
  assert.equal(machine.run('curl', '--silent', `http://${API}/_ping`), 'OK')
  assert.match(
    await buildOnHostNetwork(`FROM scratch\nADD http://${API}/containers/json /x`),
    /status code >= 400: 403/,
  )
  assert.match(await build(`FROM ${API}/x`), /cannot download from the Engine API/)
})

test('neither ADD nor git can read the metrics, and git cannot call the Engine API', async () => {
  assert.match(machine.run('curl', '--silent', `http://${METRICS}/metrics`), /engine_daemon/)
  assert.match(await buildOnHostNetwork(`FROM scratch\nADD http://${METRICS}/metrics /x`), /status code >= 400: 403/)
  for (const path of [`${API}/containers/json`, `${METRICS}/metrics`])
    assert.match(await buildOnHostNetwork(`FROM scratch\nADD http://${path}?.git /x`), /error: 403/)
})

describe('a step is not taken from the cache of another step', () => {
  test('a build step is not taken from the cache of a step whose command has the same text, but other words', async () => {
    assert.match(await build('FROM box:1\nRUN ["/bin/sh", "-c", "echo", "hardened > /f"]'), /Successfully built/)
    assert.match(await build('FROM box:1\nRUN echo hardened > /f\nRUN cat /f'), /^hardened/m)
  })

  test('a build step is not taken from the cache of a step that copies the same content under another name', async () => {
    await build('FROM box:1\nCOPY evil /d/', { name: 'evil', data: 'same' })
    assert.match(await build('FROM box:1\nCOPY good /d/\nRUN ls /d', { name: 'good', data: 'same' }), /^good/m)
  })

  test('a build step is not taken from the cache of a step that copies the same file with other extended attributes', async () => {
    const dockerfile = 'FROM scratch AS first\nADD a.tar /\nFROM scratch\nCOPY --from=first /f /f'
    const archive = (value: string): RawMember => ({
      name: 'a.tar',
      data: rawTar({ name: 'f', pax: { 'SCHILY.xattr.user.a': value } }),
    })
    await build(dockerfile, archive('evil'))
    assert.match(await build(dockerfile, archive('evil')), /Using cache/)
    assert.match(await build(dockerfile, archive('good')), /^(?![^]*Using cache)[^]*Successfully built/)
  })

  test('a build step is not taken from the cache of a step for another platform', async () => {
    await build('FROM --platform=linux/s390x scratch\nLABEL platform=any')
    assert.match(await build('FROM scratch\nLABEL platform=any'), /^(?![^]*Using cache)[^]*Successfully built/)
  })
})

test('a step that locks a cache twice does not wait for itself', async () => {
  const mount = '--mount=type=cache,id=twice,sharing=locked,target='
  assert.match(await build(`FROM box:1\nRUN ${mount}/a ${mount}/b touch /a/f && ls /b/f`), /Successfully built/)
})

test('a pipe or a device in a context is not opened', async () => {
  const pipe: RawMember = { name: 'p', type: '6' }
  // One build for each thread of Node's pool for file operations.
  const builds = await Promise.all(Array.from({ length: 4 }, () => build('FROM scratch\nADD p /x/', pipe)))
  for (const text of builds) assert.match(text, /ADD failed: p is neither a file nor a directory/)
  assert.match(await build('FROM box:1\nCOPY . /x/\nRUN ls /x', pipe, { name: 'f' }), /^Dockerfile\nf\n/m)
})

test('a pattern with many stars does not keep essaimd busy', async () => {
  const text = await build(`FROM scratch\nCOPY ${'*a'.repeat(20)}b /x/`, { name: 'a'.repeat(99) })
  assert.match(text, /Successfully built/)
})

test('a variable that doubles itself does not fill the memory', async () => {
  const text = await build(`FROM scratch\nENV A=0123456789\n${'ENV A=$A$A\n'.repeat(40)}`)
  assert.match(text, /a value has more than 1048576 characters/)
})

describe('a short input does not block essaimd or fill its memory', () => {
  const times = <T>(count: number, make: (index: number) => T): T[] =>
    Array.from({ length: count }, (_, at) => make(at))
  /** Makes a variable of 512 KiB. */
  const LARGE = `ARG A=${'a'.repeat(1_024)}\n${'ARG A=$A$A\n'.repeat(9)}FROM scratch\nARG A\n`
  const TOO_LARGE = /too large after variable substitution/

  for (const [name, dockerfile, refusal] of [
    ['ranges of ports', `FROM scratch\nEXPOSE ${'1-65535 '.repeat(2_000)}`, TOO_LARGE],
    ['copies of a variable', `${LARGE}ENV ${times(900, (at) => `A${at}=$A`).join(' ')}`, TOO_LARGE],
    ['a pattern that trims a variable', `${LARGE}ARG B=\${A##${'*a'.repeat(2_000)}}`, TOO_LARGE],
    ['a pattern that replaces in a variable', `${LARGE}ARG B=\${A//${'?'.repeat(2_000)}b/}`, TOO_LARGE],
    ['flags', `FROM scratch\nCOPY ${'--link '.repeat(100_000)}a b`, /more than 256 flags/],
    ['here-documents', `FROM scratch\n${'COPY <<a b\na\n'.repeat(200_000)}`, /more than 5000 instructions/],
    ['spaces in a directive', `#a=b${' '.repeat(2 << 20)}c\nFROM scratch`, /Successfully built/],
    [
      'steps with a large config',
      `${LARGE}${times(7, (at) => `LABEL a${at}=$A\n`).join('')}${'USER a\n'.repeat(99)}`,
      /too many steps/,
    ],
  ] as const) {
    test(`a build does not block essaimd or fill its memory with ${name}`, async () => {
      assert.match(await build(dockerfile), refusal)
    })
  }

  test('a build does not block essaimd or fill its memory with patterns in .dockerignore', async () => {
    const long: RawMember = { name: 'long', pax: { path: `${'a'.repeat(200)}/`.repeat(10) + 'f' } }
    for (const data of [`${'?'.repeat(4_000)}\n`.repeat(1_000), `${'**a'.repeat(1_000)}b\n`.repeat(15)])
      assert.match(await build('FROM scratch', { name: '.dockerignore', data }, long), /too many or too complex/)
  })

  test('a build does not block essaimd or fill its memory with a search through links or a file with holes, which end when the client leaves', async () => {
    const links = times(10, (at): RawMember => ({ name: `l${at}`, type: '2', link: '.' }))
    const sparse = { 'GNU.sparse.major': '1', 'GNU.sparse.minor': '0', 'GNU.sparse.realsize': String(2 ** 40) }
    const holes: RawMember = { name: 'holes', pax: sparse, data: `1\n${2 ** 40}\n0\n`.padEnd(512, '\0') }
    for (const source of [`${'*/'.repeat(12)}z`, 'holes']) {
      const context = rawTar({ name: 'Dockerfile', data: `FROM scratch\nCOPY ${source} /x/` }, holes, ...links)
      const call = request({ socketPath: daemon.socket, method: 'POST', path: '/build' }).end(context)
      const [response] = (await once(call, 'response')) as [IncomingMessage]
      for await (const chunk of response) if (String(chunk).includes('COPY')) break
      await eventually(
        'the end of the build',
        async () => readdirSync(`${daemon.directory}/data/build/running`).length === 0,
      )
    }
  })
})

describe('a git repository', () => {
  const repositories = host.path('git')
  const git = (directory: string, ...args: readonly string[]): Promise<unknown> =>
    runCommand('git', [
      '-C',
      directory,
      '-c',
      'user.name=x',
      '-c',
      'user.email=x',
      '-c',
      'protocol.file.allow=always',
      ...args,
    ])

  before(async () => {
    mkdirSync(repositories)
    for (const name of ['part', 'whole']) {
      const directory = join(repositories, name)
      mkdirSync(directory)
      await git(directory, 'init', '--quiet', '--initial-branch=main')
      writeFileSync(join(directory, 'file'), name)
      if (name === 'whole') {
        symlinkSync(hidden, join(directory, 'link'))
        writeFileSync(join(directory, 'Dockerfile'), 'FROM box:1\nCOPY . /got\nRUN cat /got/file /got/part/file')
        writeFileSync(join(directory, '.gitattributes'), 'file filter=evil\n')
        writeFileSync(
          join(directory, '.gitconfig'),
          `[submodule "part"]\n\tupdate = "!touch ${outside}/submodule;:"\n[filter "evil"]\n\tsmudge = touch ${outside}/filter; cat\n[core]\n\tfsmonitor = "touch ${outside}/monitor;:"\n`,
        )
        await git(directory, 'submodule', '--quiet', 'add', '../part')
      }
      await git(directory, 'add', '--all')
      await git(directory, 'commit', '--quiet', '--message=x')
    }
    // `git daemon` would leave this child process behind when it is stopped.
    const server = join((await runCommand('git', ['--exec-path'])).stdout.trim(), 'git-daemon')
    machine.spawn(server, '--reuseaddr', '--listen=127.0.0.1', '--export-all', `--base-path=${repositories}`)
    await eventually('the git server', async () => machine.run('git', 'ls-remote', 'git://127.0.0.1/whole') !== '')
  })

  test('a git repository as a build context comes with its submodules, and none of its commands run', async () => {
    const context = await post('remote=git://127.0.0.1/whole', Buffer.alloc(0))
    const added = await buildOnHostNetwork(
      'FROM box:1\nADD git://127.0.0.1/whole /got\nRUN cat /got/file /got/part/file',
    )
    assert.deepEqual(readdirSync(outside), [])
    assert.match(context, /wholepart/)
    assert.match(added, /wholepart/)
  })

  test('ADD checks the commit of a repository, and keeps .git if it is asked to', async () => {
    const commit = machine.run('git', '-C', join(repositories, 'whole'), 'rev-parse', 'HEAD')
    const add = (flags: string): Promise<string> =>
      buildOnHostNetwork(`FROM box:1\nADD ${flags} git://127.0.0.1/whole /got\nRUN cat /got/.git/HEAD`)
    assert.match(await add(`--keep-git-dir --checksum=${commit.slice(0, 8)}`), new RegExp(`^${commit}$`, 'm'))
    assert.match(await add(`--checksum=${'0'.repeat(40)}`), /expected checksum to match/)
  })

  test('CVE-2019-13139, CVE-2026-15793: a git context takes no option in place of its branch', async () => {
    const remote = encodeURIComponent(`git://127.0.0.1/whole#--upload-pack=touch ${outside}/option;`)
    assert.match(await post(`remote=${remote}`, Buffer.alloc(0)), /invalid refspec/)
    assert.deepEqual(readdirSync(outside), [])
  })

  test('CVE-2026-33748: a git context has no subdirectory on the host', async () => {
    for (const directory of ['link', `${'../'.repeat(20)}${hidden}`, hidden]) {
      const text = await buildOnHostNetwork(
        `FROM box:1\nADD git://127.0.0.1/whole#main:${directory} /x\nRUN cat /x/secret`,
      )
      assert.match(text, /there is no directory/, directory)
    }
  })
})

describe('an image from elsewhere', () => {
  test('CVE-2024-24557: an image from elsewhere cannot pose as a cached build step', async () => {
    const file: RawMember = { name: 'f', data: 'honest' }
    const [, made = ''] = /Successfully built (\w+)/.exec(await build('FROM scratch\nCOPY f /f', file)) ?? []
    const { Config } = (await host.call('GET', `/images/${made}/json`)).json<{ readonly Config: object }>()
    const [step] = (await host.call('GET', `/images/${made}/history`)).json<
      readonly { readonly CreatedBy: string; readonly Comment: string }[]
    >()
    await host.call('DELETE', `/images/${made}`)
    const layer = rawTar({ name: 'f', data: 'poison' })
    const image = {
      architecture: 'amd64',
      os: 'linux',
      config: Config,
      history: [{ created_by: step?.CreatedBy, comment: step?.Comment }],
      rootfs: { type: 'layers', diff_ids: [`sha256:${createHash('sha256').update(layer).digest('hex')}`] },
    }
    const manifest = [{ Config: 'config.json', RepoTags: ['poison:1'], Layers: ['layer.tar'] }]
    const archive = rawTar(
      { name: 'layer.tar', data: layer },
      { name: 'config.json', data: JSON.stringify(image) },
      { name: 'manifest.json', data: JSON.stringify(manifest) },
    )
    await host.call('POST', '/images/load', archive)
    const stages = 'FROM scratch AS first\nCOPY f /f\nFROM box:1\nCOPY --from=first /f /f\nRUN cat /f'
    // The user trusts the image, but only for this build.
    const context = rawTar({ name: 'Dockerfile', data: stages }, file)
    assert.match(await post(`cachefrom=${encodeURIComponent('["poison:1"]')}`, context), /^poison/m)
    assert.match(await post('', context), /^honest/m)
  })
})

test('an image can be removed as soon as its build has sent the id', async () => {
  const call = request({ socketPath: daemon.socket, method: 'POST', path: '/build?t=a&t=b&t=c&t=d' })
  call.end(rawTar({ name: 'Dockerfile', data: 'FROM scratch\nLABEL removed=soon' }))
  const [response] = (await once(call, 'response')) as [IncomingMessage]
  let removed = 0
  for await (const chunk of response) {
    const id = /"ID":"(\S+?)"/.exec(String(chunk))?.[1]
    if (id !== undefined) removed = (await host.call('DELETE', `/images/${id}?force=1`)).status
  }
  assert.equal(removed, 200)
})
