/**
 * Trees, archives, registries and image services for the tests in this directory. All files are in one temporary
 * directory.
 */
import { execFileSync, spawn } from 'node:child_process'
import { once } from 'node:events'
import {
  copyFileSync,
  createReadStream,
  mkdirSync,
  mkdtempSync,
  readFileSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs'
import { createServer } from 'node:net'
import { join } from 'node:path'
import type { AuthConfig, ProgressMessage } from '../../../src/shared/api-types/images.ts'
import { systemClock } from '../../../src/shared/base/clock.ts'
import { silentLogger } from '../../../src/shared/base/logger.ts'
import { createImages, type ImageService, type ImageUser } from '../../../src/runtime/image/index.ts'
import { DEFAULT_REGISTRY_OPTIONS, type RegistryOptions } from '../../../src/runtime/registry/endpoints.ts'
import type { SnapshotService } from '../../../src/runtime/layers/contract.ts'
import { unmountOverlay, mountPointsBelow } from '../../../src/runtime/layers/overlay-mount.ts'
import { createFaults } from '../../kit/basics.ts'

export interface ScratchArea {
  readonly directory: string
  /** Adds a cleanup action. Actions run in reverse order. */
  onLeave(action: () => Promise<void> | void): void
  leave(): Promise<void>
}

export function createScratchArea(): ScratchArea {
  const directory = mkdtempSync('/tmp/essaim-images-')
  const actions: (() => Promise<void> | void)[] = []
  return {
    directory,
    onLeave: (action) => void actions.push(action),
    async leave() {
      for (const action of actions.reverse()) await action()
      for (const path of mountPointsBelow(directory)) unmountOverlay(path)
      rmSync(directory, { recursive: true, force: true })
    },
  }
}

export interface Store {
  readonly images: ImageService
  readonly snapshots: SnapshotService
  readonly users: Map<string, ImageUser[]>
  readonly dataRoot: string
}

export async function openStore(
  place: ScratchArea,
  name: string,
  registry: Partial<RegistryOptions> = {},
  clock = systemClock({ keepAlive: false }),
  trustedRoot?: string,
): Promise<Store> {
  const users = new Map<string, ImageUser[]>()
  const dataRoot = join(place.directory, name)
  const { images, snapshots } = createImages({
    dataRoot,
    clock,
    logger: silentLogger,
    faults: createFaults(),
    usersOf: (imageId) => users.get(imageId) ?? [],
    registry: { ...DEFAULT_REGISTRY_OPTIONS, certsDirectory: join(place.directory, 'certs.d'), ...registry },
    trustedRoot,
  })
  await images.start()
  place.onLeave(() => images.stop())
  return { images, snapshots, users, dataRoot }
}

/** Creates a tar archive with busybox and with `marker` in /etc/marker. @returns its path */
export function busyboxArchive(place: ScratchArea, marker: string, padBytes = 0): string {
  const tree = mkdtempSync(join(place.directory, 'tree-'))
  mkdirSync(join(tree, 'bin'))
  mkdirSync(join(tree, 'etc'))
  copyFileSync('/bin/busybox', join(tree, 'bin/busybox'))
  for (const applet of ['sh', 'sleep', 'ls', 'cat']) symlinkSync('busybox', join(tree, 'bin', applet))
  writeFileSync(join(tree, 'etc/marker'), marker)
  if (padBytes > 0)
    writeFileSync(
      join(tree, 'pad'),
      execFileSync('head', ['-c', String(padBytes), '/dev/urandom'], { maxBuffer: padBytes + 1 }),
    )
  const archive = `${tree}.tar`
  execFileSync('tar', ['-C', tree, '-cf', archive, '.'])
  return archive
}

export async function importBusybox(
  place: ScratchArea,
  store: Store,
  reference: string,
  padBytes = 0,
): Promise<string> {
  return await store.images.import(createReadStream(busyboxArchive(place, reference, padBytes)), {
    reference,
    changes: ['CMD ["sleep", "1000"]', 'LABEL made=here'],
  })
}

/** Pushes a new version of the tag, and returns its digest. */
export async function pushBusybox(
  place: ScratchArea,
  store: Store,
  reference: string,
  auth: AuthConfig,
): Promise<string> {
  await importBusybox(place, store, reference, 16)
  const progress = lines()
  await store.images.push(reference, { auth, progress: progress.sink })
  return (progress.all.at(-1)?.aux as { Digest: string }).Digest
}

export function lines(): {
  readonly all: ProgressMessage[]
  readonly sink: (message: ProgressMessage) => void
  statuses(): string[]
} {
  const all: ProgressMessage[] = []
  return {
    all,
    sink: (message) => void all.push(message),
    statuses: () => all.map((message) => message.status ?? message.stream ?? ''),
  }
}

export async function freePort(): Promise<number> {
  const server = createServer()
  server.listen(0, '127.0.0.1')
  await once(server, 'listening')
  const address = server.address()
  server.close()
  await once(server, 'close')
  if (address === null || typeof address === 'string') throw new Error('no port')
  return address.port
}

export interface Registry {
  readonly host: string
  readonly storage: string
}

export interface RegistrySettings {
  /** YAML below `auth:`. */
  readonly auth?: string
  readonly tls?: { readonly certificate: string; readonly key: string }
}

/** The password `secret`. The registry only supports bcrypt. */
const HTPASSWD = 'tester:$2b$05$abcdefghijklmnopqrstuuOQiyCxlgf/oeuTqixKmWdcYUh4Hjl0a\n'

export function htpasswd(place: Pick<ScratchArea, 'directory'>): string {
  const path = join(place.directory, 'htpasswd')
  writeFileSync(path, HTPASSWD)
  return `  htpasswd:\n    realm: essaim-test\n    path: ${path}\n`
}

/** Debian's docker-registry on loopback. */
export async function startRegistry(place: ScratchArea, settings: RegistrySettings = {}): Promise<Registry> {
  const port = await freePort()
  const storage = mkdtempSync(join(place.directory, 'registry-'))
  const tls =
    settings.tls === undefined
      ? ''
      : `  tls:\n    certificate: ${settings.tls.certificate}\n    key: ${settings.tls.key}\n`
  const auth = settings.auth === undefined ? '' : `auth:\n${settings.auth}`
  const config = `${storage}.yml`
  writeFileSync(
    config,
    `version: 0.1\nlog:\n  level: error\n  accesslog:\n    disabled: true\nstorage:\n  filesystem:\n    rootdirectory: ${storage}\n  delete:\n    enabled: true\nhttp:\n  addr: 127.0.0.1:${port}\n${tls}${auth}`,
  )
  const child = spawn('docker-registry', ['serve', config], { stdio: ['ignore', 'ignore', 'pipe'] })
  let complaint = ''
  child.stderr.on('data', (chunk: Buffer) => {
    complaint = (complaint + chunk.toString()).slice(-2_000)
  })
  const exited = once(child, 'exit')
  place.onLeave(async () => {
    child.kill('SIGTERM')
    await exited
  })
  const scheme = settings.tls === undefined ? 'http' : 'https'
  // curl retries until the port is open, with a timeout.
  try {
    execFileSync('curl', [
      '-ks',
      '-o',
      '/dev/null',
      '--retry',
      '50',
      '--retry-connrefused',
      '--retry-delay',
      '0',
      '--retry-max-time',
      '20',
      `${scheme}://127.0.0.1:${port}/v2/`,
    ])
  } catch {
    throw new Error(`docker-registry did not start: ${complaint}`)
  }
  return { host: `127.0.0.1:${port}`, storage }
}

/** A self-signed certificate for 127.0.0.1 that is its own authority. */
export function selfSigned(place: ScratchArea, name: string): { readonly certificate: string; readonly key: string } {
  const certificate = join(place.directory, `${name}.crt`)
  const key = join(place.directory, `${name}.key`)
  execFileSync(
    'openssl',
    [
      'req',
      '-x509',
      '-newkey',
      'ec',
      '-pkeyopt',
      'ec_paramgen_curve:P-256',
      '-nodes',
      '-days',
      '2',
      '-subj',
      `/CN=${name}`,
      '-addext',
      'subjectAltName=IP:127.0.0.1',
      '-keyout',
      key,
      '-out',
      certificate,
    ],
    { stdio: 'ignore' },
  )
  return { certificate, key }
}

export function pemBody(path: string): string {
  return readFileSync(path, 'utf8').replaceAll(/-----[^-]+-----|\s/g, '')
}
