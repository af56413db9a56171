/** Gives the same builds to essaimd and to BuildKit in dockerd 26.1, and compares the results. */
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { hash } from 'node:crypto'
import {
  chmodSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  readFileSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs'
import { dirname, join } from 'node:path'
import { DOCKERD_26 } from '../../bench/kit/engines.ts'
import { eventually, PRODUCT, runCommand } from '../cluster.ts'
import { Machine, type Daemon } from '../daemon-under-test.ts'
import { rawTar } from '../raw-tar.ts'
import type { BuildCase } from './cases.ts'
import { describeImage, type ImageFacts } from './image-facts.ts'
import { WEB_ADDRESS, WEB_TEXT } from './instructions.ts'

const CLIENTS = {
  buildx: '/usr/local/lib/essaim-tests/cli-plugins/docker-buildx',
  essaim: join(PRODUCT, 'bin/essaim'),
}
export type Client = keyof typeof CLIENTS

/** A directory that keeps BuildKit's results, so that a second run builds only with essaimd. */
const KEPT_RESULTS = process.env['ESSAIM_JUDGE_CACHE']

const APPLETS = 'sh cat chmod chown env false hostname id ln mkdir mkfifo rm sort stat touch true'.split(' ')
const PLANT = `mkdir -p dev proc sys etc run var usr/lib home/app && mkdir -m 1777 tmp && mkdir -m 2775 srv
  printf 'root:x:0:0::/root:/bin/sh\\napp:x:1000:100::/home/app:/bin/sh\\n' >etc/passwd
  printf 'root:x:0:\\nstaff:x:50:app\\nusers:x:100:\\napp:x:1001:\\n' >etc/group
  echo own >home/app/own && echo old >usr/lib/real && chown -R 1000:100 home/app && chmod 751 home/app && chgrp 50 srv
  ln -s usr/lib lib && ln -s /run var/run && ln -s /not/yet dangling && ln -s ../lib/real etc/pointer`
const IMAGES = {
  'plain:1': [],
  'configured:1': [
    'ENV A=image PATH=/bin FILE=a*',
    'USER app',
    'WORKDIR /home/app',
    'CMD ["c"]',
    'VOLUME /tmp',
    'LABEL k=image',
  ],
  'triggers:1': [
    'ENTRYPOINT ["e"]',
    'ONBUILD ARG B=trigger',
    'ONBUILD COPY one.json /srv/$B.json',
    'ONBUILD CMD ["t"]',
  ],
}

/** BuildKit's errors for Dockerfiles that Essaim builds. docs/reference/build.md lists them. */
const ONLY_BUILDKIT_REFUSES = [
  /cannot replace to directory/,
  /cannot copy to non-directory/,
  // The owner is a name, and the image is still empty.
  /invalid user index/,
  // The directory of a pattern without a match exists, but buildx has not sent it.
  /lstat \S+\/(?:etc|src): no such file/,
]

type Result = { readonly facts: ImageFacts } | { readonly error: string }
export type Verdict = 'same image' | 'both refuse' | 'only BuildKit refuses'

export class BuildOracle {
  readonly #machine = new Machine('j')
  readonly #ours = this.#machine.daemon()
  /** Only its paths and its client are used: dockerd listens there. */
  readonly #peer = this.#machine.daemon([], 'peer')

  async start(): Promise<void> {
    assert.ok(existsSync(DOCKERD_26), 'dockerd 26.1 is missing: run scripts/install-test-packages.sh')
    this.#serveDownloads()
    await Promise.all([this.#ours.start(), this.#startPeer()])
    for (const [name, changes] of Object.entries(IMAGES)) await this.importImage(name, PLANT, changes)
  }

  stop(): Promise<void> {
    return this.#machine.remove()
  }

  /** Gives both engines an image with busybox. @param script adds files to the current directory */
  async importImage(name: string, script: string, changes: readonly string[]): Promise<void> {
    const plant = (cwd: string): void => void execFileSync('sh', ['-ec', script], { cwd })
    await Promise.all([this.#ours, this.#peer].map((engine) => engine.importImage(name, APPLETS, plant, changes)))
  }

  /** Builds versions of a project one after another, in the same directory. Fails at the first difference. */
  async compare(versions: readonly BuildCase[], client: Client): Promise<readonly Verdict[]> {
    const project = mkdtempSync(join(this.#machine.directory, 'project-'))
    const verdicts: Verdict[] = []
    for (const [index, version] of versions.entries()) {
      writeFiles(project, version.files, versions[index - 1]?.files)
      const [ours, theirs] = await Promise.all([
        this.#build(this.#ours, client, project, version),
        this.#askPeer(project, version),
      ])
      const inputs = Object.entries(version.files).filter(([path]) => /^main\/.*docker/i.test(path))
      const shown = inputs.map(([path, { data }]) => `--- ${path}\n${String(data)}`)
      verdicts.push(
        decide(ours, theirs, [`build ${index + 1} with ${client} ${version.flags.join(' ')}`, ...shown].join('\n')),
      )
    }
    return verdicts
  }

  async #startPeer(): Promise<void> {
    const { ownFlags, socket, directory } = this.#peer
    writeFileSync(`${directory}.json`, JSON.stringify({ iptables: false, bridge: 'none', 'log-level': 'fatal' }))
    const path = `PATH=${DOCKERD_26}/sbin:${DOCKERD_26}/bin:${process.env['PATH']}`
    this.#machine.spawn(
      'env',
      path,
      'dockerd',
      ...ownFlags,
      `--config-file=${directory}.json`,
      `--host=unix://${socket}`,
    )
    await eventually('dockerd to respond', async () => (await this.#peer.call('GET', '/_ping')).status === 200)
  }

  #serveDownloads(): void {
    const directory = join(this.#machine.directory, 'served')
    writeFiles(directory, {
      file: { data: WEB_TEXT },
      'index.html': { data: 'index' },
      'packed.tar': { data: rawTar({ name: 'inside' }) },
      'repository/top': { data: 'top' },
      'repository/sub/tool': { data: 'tool', mode: 0o755 },
    })
    const commit =
      'git init -q -b main && git add . && git -c user.name=x -c user.email=x commit -qm x && git --exec-path'
    const programs = execFileSync('sh', ['-c', commit], { cwd: join(directory, 'repository'), encoding: 'utf8' }).trim()
    this.#machine.spawn(join(programs, 'git-daemon'), '--listen=127.0.0.1', '--export-all', `--base-path=${directory}`)
    this.#machine.spawn('busybox', 'httpd', '-f', '-p', WEB_ADDRESS, '-h', directory)
  }

  async #askPeer(project: string, version: BuildCase): Promise<Result> {
    if (KEPT_RESULTS === undefined) return await this.#build(this.#peer, 'buildx', project, version)
    const file = join(KEPT_RESULTS, hash('sha256', JSON.stringify([version, APPLETS, PLANT, IMAGES])))
    if (!existsSync(file))
      writeFileSync(file, JSON.stringify(await this.#build(this.#peer, 'buildx', project, version)))
    return JSON.parse(readFileSync(file, 'utf8')) as Result
  }

  async #build(engine: Daemon, client: Client, project: string, { flags }: BuildCase): Promise<Result> {
    // This directory decides which kept files an engine uses. BuildKit gets none, because it misses a directory's new
    // mode.
    const config = engine === this.#ours ? join(project, 'ours') : mkdtempSync(join(project, 'peer-'))
    const env = { DOCKER_HOST: `unix://${engine.socket}`, DOCKER_CONFIG: config, BUILDX_GIT_INFO: '0' }
    const given = flags.map((flag) => flag.replace('PROJECT', project))
    const args = ['build', '--quiet', '--force-rm', '--network=host', ...given, join(project, 'main')]
    const { status, stdout, stderr } = await runCommand(CLIENTS[client], args, { env })
    if (status !== 0) return { error: stderr.trim().split('\n').slice(-3).join('\n') }
    return { facts: await describeImage(engine, stdout.trim()) }
  }
}

/** Writes the entries that differ from those before. */
function writeFiles(directory: string, files: BuildCase['files'], before: BuildCase['files'] = {}): void {
  for (const [name, entry] of Object.entries(files)) {
    if (entry === before[name]) continue
    const path = join(directory, name)
    mkdirSync(dirname(path), { recursive: true })
    if (entry.link !== undefined) {
      rmSync(path, { force: true })
      symlinkSync(entry.link, path)
    } else if (entry.data === undefined) mkdirSync(path, { recursive: true })
    else writeFileSync(path, entry.data)
    if (entry.mode !== undefined) chmodSync(path, entry.mode)
  }
}

function decide(ours: Result, theirs: Result, inputs: string): Verdict {
  if ('error' in theirs) {
    if ('error' in ours) return 'both refuse'
    const isListed = ONLY_BUILDKIT_REFUSES.some((pattern) => pattern.test(theirs.error))
    assert.ok(isListed, `only BuildKit refuses: ${theirs.error}\n${inputs}`)
    return 'only BuildKit refuses'
  }
  if ('error' in ours) assert.fail(`only Essaim refuses: ${ours.error}\n${inputs}`)
  const different = Object.keys({ ...ours.facts, ...theirs.facts }).filter(
    (key) => ours.facts[key] !== theirs.facts[key],
  )
  const lines = different.map(
    (key) => `${key}\n  Essaim:   ${JSON.stringify(ours.facts[key])}\n  BuildKit: ${JSON.stringify(theirs.facts[key])}`,
  )
  assert.ok(different.length === 0, `the images differ:\n${lines.join('\n')}\n${inputs}`)
  return 'same image'
}
