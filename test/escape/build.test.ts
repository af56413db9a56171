/** Dockerfiles, contexts and images that attack the machine that builds them. */
import assert from 'node:assert/strict'
import { createHash } from 'node:crypto'
import { chmodSync, existsSync, mkdirSync, readdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, describe, test } from 'node:test'
import { eventually, runCommand } from '../kit/cluster.ts'
import { rawTar, type RawMember } from '../kit/raw-tar.ts'
import { AttackedHost } from './attacked-host.ts'

const host = new AttackedHost('b')
const { machine, daemon } = host
/** A folder of the host that no build may touch. */
const outside = host.path('outside')
/** A relative path that leads to this folder from any folder of a build. */
const climbing = `${'../'.repeat(20)}${outside.slice(1)}`

before(async () => {
  mkdirSync(outside)
  chmodSync(outside, 0o777)
  await host.start()
})
after(() => host.remove())

/** @returns the build's output, or the whole response if the build did not start */
async function post(query: string, context: Buffer): Promise<string> {
  return printed((await daemon.call('POST', `/build?networkmode=none&forcerm=1&${query}`, context)).text)
}

function printed(answer: string): string {
  const lines = answer.split('\r\n').filter((line) => line !== '')
  if (answer.startsWith('{"message"')) return answer
  return lines
    .map((line) => JSON.parse(line) as { readonly stream?: string; readonly error?: string })
    .map(({ stream = '', error = '' }) => stream + error)
    .join('')
}

const build = (dockerfile: string, ...files: readonly RawMember[]): Promise<string> =>
  post('', rawTar({ name: 'Dockerfile', data: dockerfile }, ...files))

/** Serves a text over HTTP in the machine's network. */
async function served(name: string, text: string): Promise<string> {
  const folder = host.path('web')
  if (!existsSync(folder)) {
    mkdirSync(folder)
    machine.spawn('/bin/busybox', 'httpd', '-f', '-p', '127.0.0.1:8078', '-h', folder)
  }
  writeFileSync(join(folder, name), text)
  const url = `http://127.0.0.1:8078/${name}`
  await eventually('the web server', async () => machine.run('curl', '--silent', '--fail', url) !== '')
  return url
}

describe('a name that leads out of its folder', () => {
  test('of the Dockerfile, for a context that is a Dockerfile only', async () => {
    const url = await served('alone', 'FROM box:1\nLABEL alone=yes')
    const path = encodeURIComponent(`${climbing}/dockerfile`)
    const text = await post(`remote=${url}&dockerfile=${path}`, Buffer.alloc(0))
    assert.match(text, /Successfully built/)
    assert.deepEqual(readdirSync(outside), [])
  })

  test('of a here-document', async () => {
    const name = `${climbing}/document`
    const text = await build(`FROM scratch\nCOPY <<${name} /x/\nevil\n${name}\n`)
    assert.deepEqual(readdirSync(outside), [])
    assert.match(text, /must be a file name without a path/)
  })

  test('of a file from the web', async () => {
    const text = await build('FROM scratch\nADD http://127.0.0.1:8078/x%2f..%2f.. /x/\n')
    assert.match(text, /cannot determine filename from url/)
  })
})

test('a file in an excluded folder is not written through a link that replaces the folder', async () => {
  const text = await build(
    `FROM box:1\nRUN mkdir /dst && ln -s ${outside} /dst/sub\nCOPY --exclude=sub --exclude=!sub/file src/ /dst/\nRUN cat /dst/sub/file`,
    { name: 'src/', type: '5', mode: 0o755 },
    { name: 'src/sub/', type: '5', mode: 0o755 },
    { name: 'src/sub/file', data: 'copied' },
  )
  assert.deepEqual(readdirSync(outside), [])
  assert.match(text, /^copied/m)
})

test('a pipe or a device in a context is not opened', async () => {
  const pipe: RawMember = { name: 'p', type: '6' }
  // One build for each thread of Node's pool for file operations.
  const builds = await Promise.all(Array.from({ length: 4 }, () => build('FROM scratch\nADD p /x/', pipe)))
  for (const text of builds) assert.match(text, /ADD failed: p is neither a file nor a folder/)
  assert.match(await build('FROM box:1\nCOPY . /x/\nRUN ls /x', pipe, { name: 'f' }), /^Dockerfile\nf\n/m)
})

test('a pattern with many stars does not keep essaimd busy', async () => {
  const text = await build(`FROM scratch\nCOPY ${'*a'.repeat(20)}b /x/`, { name: 'a'.repeat(99) })
  assert.match(text, /no source files were specified/)
})

test('a variable that doubles itself does not fill the memory', async () => {
  const text = await build(`FROM scratch\nENV A=0123456789\n${'ENV A=$A$A\n'.repeat(40)}`)
  assert.match(text, /a value has more than 1048576 characters/)
})

describe('a git repository', () => {
  const repositories = host.path('git')
  const git = (folder: string, ...args: readonly string[]): Promise<unknown> =>
    runCommand('git', [
      '-C',
      folder,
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
      const folder = join(repositories, name)
      mkdirSync(folder)
      await git(folder, 'init', '--quiet', '--initial-branch=main')
      writeFileSync(join(folder, 'file'), name)
      if (name === 'whole') {
        writeFileSync(join(folder, 'Dockerfile'), 'FROM box:1\nCOPY . /got\nRUN cat /got/file /got/part/file')
        writeFileSync(join(folder, '.gitattributes'), 'file filter=evil\n')
        writeFileSync(
          join(folder, '.gitconfig'),
          `[submodule "part"]\n\tupdate = "!touch ${outside}/submodule;:"\n[filter "evil"]\n\tsmudge = touch ${outside}/filter; cat\n[core]\n\tfsmonitor = "touch ${outside}/monitor;:"\n`,
        )
        await git(folder, 'submodule', '--quiet', 'add', '../part')
      }
      await git(folder, 'add', '--all')
      await git(folder, 'commit', '--quiet', '--message=x')
    }
    // `git daemon` would leave this child process behind when it is stopped.
    const server = join((await runCommand('git', ['--exec-path'])).stdout.trim(), 'git-daemon')
    machine.spawn(server, '--reuseaddr', '--listen=127.0.0.1', '--export-all', `--base-path=${repositories}`)
    await eventually('the git server', async () => machine.run('git', 'ls-remote', 'git://127.0.0.1/whole') !== '')
  })

  test('comes with its submodules, and none of its commands run', async () => {
    const context = await post('remote=git://127.0.0.1/whole', Buffer.alloc(0))
    const added = await build('FROM box:1\nADD git://127.0.0.1/whole /got\nRUN cat /got/file /got/part/file')
    assert.deepEqual(readdirSync(outside), [])
    assert.match(context, /wholepart/)
    assert.match(added, /wholepart/)
  })
})

describe('an image from elsewhere', () => {
  test('cannot pose as a cached build step', async () => {
    const file: RawMember = { name: 'f', data: 'honest' }
    const [, made = ''] = /Successfully built (\w+)/.exec(await build('FROM scratch\nCOPY f /f', file)) ?? []
    const { Config } = (await host.call('GET', `/images/${made}/json`)).json<{ readonly Config: object }>()
    const [step] = (await host.call('GET', `/images/${made}/history`)).json<readonly { readonly CreatedBy: string }[]>()
    await host.call('DELETE', `/images/${made}`)
    const layer = rawTar({ name: 'f', data: 'poison' })
    const image = {
      architecture: 'amd64',
      os: 'linux',
      config: Config,
      history: [{ created_by: step?.CreatedBy }],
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
