/** A host that both sides reach. It has the registry, and counts the runs of one-shot services. */
import { execFileSync } from 'node:child_process'
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { gzipSync } from 'node:zlib'
import type { Host } from '../../../deploy/hosts/index.ts'
import { MEDIA } from '../../../src/runtime/image/manifest.ts'
import { machinePlatform } from '../../../src/runtime/image/platform.ts'
import { eventually } from '../cluster.ts'
import { FileRegistry, sha256 } from '../file-registry.ts'
import { rawTar, type RawMember } from '../raw-tar.ts'
import { LAYER_PATH, STORAGE_PATHS } from './generate.ts'

export const PREFIX = '198.18.60'
export const INTERNET_OCTET = 30
export const REGISTRY = `${PREFIX}.${INTERNET_OCTET}:5000`
export const REPOSITORY = 'application'
const COUNTER = `${PREFIX}.${INTERNET_OCTET}:9000`

const PROGRAMS = 'sh httpd wget cat echo sleep head find id kill rm sync grep'.split(' ')

/** The address that a one-shot service requests each time it runs. */
export const toRunUrl = (key: string): string => `http://${COUNTER}/?${key}`

export interface ImageSettings {
  readonly version: number
  readonly user: string
  readonly volumes: readonly string[]
}

export class Internet {
  readonly #host: Host
  readonly #registry: FileRegistry
  readonly #tar = createLayer()
  readonly #layer = gzipSync(this.#tar)

  constructor(host: Host) {
    this.#host = host
    this.#registry = new FileRegistry(host)
  }

  async start(): Promise<void> {
    const { stateDir } = this.#host
    await this.#registry.start(REGISTRY)
    const site = join(stateDir, 'counter')
    mkdirSync(join(site, 'cgi-bin'), { recursive: true })
    const counter = [
      '#!/bin/sh',
      `echo "$QUERY_STRING" >>${stateDir}/runs`,
      `echo >>"${stateDir}/rows-$QUERY_STRING"`,
      `printf 'Content-Type: text/plain\\r\\n\\r\\n'`,
      `wc -l <"${stateDir}/rows-$QUERY_STRING"`,
    ].join('\n')
    writeFileSync(join(site, 'cgi-bin/index.cgi'), counter, { mode: 0o755 })
    writeFileSync(join(stateDir, 'runs'), '')
    this.#host.spawn(['busybox', 'httpd', '-f', '-p', COUNTER, '-h', site])
    await eventually(COUNTER, () => this.#host.run(['curl', '--silent', '--head', COUNTER]))
  }

  countRuns(key: string): number {
    const runs = readFileSync(join(this.#host.stateDir, 'runs'), 'utf8').split('\n')
    return runs.filter((each) => each === key).length
  }

  /** Lets the next run of a seed succeed. */
  emptyDatabase(key: string): void {
    writeFileSync(join(this.#host.stateDir, `rows-${key}`), '')
  }

  push(reference: string, { version, user, volumes }: ImageSettings): void {
    const image = {
      ...machinePlatform(process.arch),
      rootfs: { type: 'layers', diff_ids: [`sha256:${sha256(this.#tar)}`] },
      config: {
        Cmd: ['/application', 'serve'],
        Env: ['PATH=/bin', `IMAGE_VERSION=${version}`],
        User: user,
        Volumes: Object.fromEntries(volumes.map((path) => [path, {}])),
      },
    }
    const tag = reference.slice(reference.lastIndexOf(':') + 1)
    const layer = { mediaType: `${MEDIA.ociLayer}+gzip`, content: this.#layer }
    this.#registry.push(REPOSITORY, tag, Buffer.from(JSON.stringify(image)), [layer])
  }
}

function createLayer(): Buffer {
  const busybox = execFileSync('sh', ['-c', 'cat "$(command -v busybox)"'], { maxBuffer: 2 ** 24 })
  const directory = (name: string, mode = 0o755): RawMember => ({ name, type: '5', mode })
  const withVolumes = [STORAGE_PATHS['named volume'], STORAGE_PATHS['shared volume'], STORAGE_PATHS['anonymous volume']]
  const writable = [...withVolumes, STORAGE_PATHS['volume of the image'], STORAGE_PATHS['scratch volume'], LAYER_PATH]
  return rawTar(
    ...['bin', 'etc', 'srv', 'www', 'www/cgi-bin'].map((name) => directory(name)),
    ...writable.map((path) => directory(path.slice(1), 0o777)),
    // A new volume starts with the files of the image.
    ...writable.map((path) => ({ name: `${path.slice(1)}/from-image`, data: 'image' })),
    { name: 'bin/busybox', data: busybox, mode: 0o755 },
    ...PROGRAMS.map((name) => ({ name: `bin/${name}`, type: '2', link: 'busybox' })),
    { name: 'application', data: readFileSync(join(import.meta.dirname, 'application.sh')), mode: 0o755 },
    { name: 'www/cgi-bin/run', type: '2', link: '/application' },
    { name: 'www/index.html', data: 'healthy' },
  )
}
