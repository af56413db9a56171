/** The check at the start of a container that keeps a second database server off the files of another. */
import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdirSync, mkdtempSync, rmSync, symlinkSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { basename, join } from 'node:path'
import { test, type TestContext } from 'node:test'
import type { Container } from '../../../src/engine/container.ts'
import { DatabaseGuard } from '../../../src/engine/lifecycle/databases.ts'
import { ManualClock } from '../../kit/manual-clock.ts'

const DATA = '/var/lib/postgresql/data'
const IN_USE = { code: 'database-in-use' }

interface Sketch {
  readonly command?: string
  /** Changes to its mount of the directory with the database. */
  readonly mount?: object
}

/** Returns a node whose directory `data` has the files of PostgreSQL. */
function createNode(t: TestContext) {
  const root = mkdtempSync(join(tmpdir(), 'database-guard-'))
  t.after(() => rmSync(root, { recursive: true }))
  const data = join(root, 'data')
  mkdirSync(data)
  writeFileSync(join(data, 'PG_VERSION'), '16')
  const containers: Container[] = []
  /** The process ids of containers, by their names. */
  const processes = new Map<string, readonly number[]>()
  /** The options of volumes, by their names. Other volumes bind `data`. */
  const volumes = new Map<string, object>()
  const optionsOf = (name: string): object => volumes.get(name) ?? { device: data, o: 'bind' }
  const guard = new DatabaseGuard({
    containerIndex: { all: () => containers },
    cgroups: { processes: (cgroup: string) => processes.get(basename(cgroup)) ?? [] },
    options: {
      clock: new ManualClock(),
      images: { resolve: () => ({ config: {} }) },
      snapshots: { prepareRootfs: async () => ({ merged: root }) },
      volumes: { inspect: (name: string) => ({ Driver: 'local', Labels: {}, Options: optionsOf(name) }) },
    },
  } as never)
  const create = (name: string, { command = 'postgres', mount }: Sketch = {}): Container => {
    const config = { Image: 'postgres:16', Cmd: [command], Env: [], Labels: {} }
    const container = {
      id: name,
      facts: { name, path: command, args: [], config, hostConfig: { CgroupParent: 'test' } },
      mounts: [{ kind: 'bind', rw: true, source: data, destination: DATA, ...mount }],
      sources: new Map(),
      progress: {},
    } as unknown as Container
    containers.push(container)
    return container
  }
  const start = async (name: string, sketch?: Sketch): Promise<Container> => {
    const container = create(name, sketch)
    using _admitted = await guard.admit(container, [])
    return Object.assign(container, { running: true })
  }
  return { root, data, processes, volumes, guard, create, start }
}

test('a second server starts only after the first has stopped', async (t) => {
  const { start } = createNode(t)
  const first = await start('first')
  await assert.rejects(start('second'), IN_USE)
  Object.assign(first, { running: false })
  await start('second')
})

test('a server that is still starting keeps a second one away', async (t) => {
  const { guard, create, start } = createNode(t)
  using _admitted = await guard.admit(create('first'), [])
  await assert.rejects(start('second'), IN_USE)
})

test('a server that an earlier version has started keeps a second one away', async (t) => {
  const { create, start } = createNode(t)
  Object.assign(create('first'), { running: true })
  await assert.rejects(start('second'), IN_USE)
})

test('a second server is recognised through a link, through the device of a volume, and by the files', async (t) => {
  const { root, data, start } = createNode(t)
  const link = join(root, 'link')
  symlinkSync(data, link)
  await start('first')
  await assert.rejects(start('linked', { mount: { source: link } }), IN_USE)
  await assert.rejects(start('bound', { mount: { kind: 'volume', name: 'bound', source: root } }), IN_USE)
  await assert.rejects(start('configured', { mount: { destination: '/srv' } }), IN_USE)
})

test('two volumes of one NFS share have the same files, and those of another server or subpath do not', async (t) => {
  const { root, volumes, start } = createNode(t)
  const startOnShare = (name: string, address: string, subpath?: string): Promise<Container> => {
    const source = join(root, name)
    mkdirSync(source)
    volumes.set(name, { type: 'nfs', device: ':/export', o: `addr=${address},rw` })
    return start(name, { mount: { kind: 'volume', name, source, subpath } })
  }
  await startOnShare('first', '10.0.0.1', 'a')
  await assert.rejects(startOnShare('second', '10.0.0.1', 'a'), IN_USE)
  await startOnShare('elsewhere', '10.0.0.2', 'a')
  await startOnShare('beside', '10.0.0.1', 'b')
})

test('a second server is recognised through the subpath of a volume', async (t) => {
  const { root, volumes, start } = createNode(t)
  volumes.set('parent', { device: root, o: 'bind' })
  await start('first')
  await assert.rejects(start('second', { mount: { kind: 'volume', name: 'parent', subpath: 'data' } }), IN_USE)
})

test('a server that was started by hand keeps a second one away while its process exists', async (t) => {
  const { root, processes, start } = createNode(t)
  await start('box', { command: 'bash' })
  symlinkSync('/bin/cat', join(root, 'postgres'))
  const server = spawn(join(root, 'postgres'))
  t.after(() => server.kill())
  server.stdin.write('ready')
  await once(server.stdout, 'data')
  processes.set('box', [server.pid!])
  await assert.rejects(start('second'), IN_USE)
  processes.clear()
  await start('second')
})
