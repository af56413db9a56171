/** A real registry. Tests write its files directly, which costs far less CPU time than a client's push. */
import { execFileSync } from 'node:child_process'
import { createHash } from 'node:crypto'
import { mkdirSync, renameSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { stringify } from 'yaml'
import type { Host } from '../../deploy/hosts/index.ts'
import { MEDIA } from '../../src/runtime/image/manifest.ts'
import { eventually } from './cluster.ts'

export interface RegistryBlob {
  readonly mediaType: string
  readonly content: Buffer
}

export const sha256 = (content: Buffer): string => createHash('sha256').update(content).digest('hex')

export class FileRegistry {
  readonly #host: Host

  constructor(host: Host) {
    this.#host = host
  }

  /** Serves plain HTTP on `HOST:PORT` until the host stops. */
  async start(address: string): Promise<void> {
    const { stateDir } = this.#host
    const settings = join(stateDir, 'registry.yml')
    const log = { level: 'error', accesslog: { disabled: true } }
    const storage = { filesystem: { rootdirectory: stateDir } }
    writeFileSync(settings, stringify({ version: '0.1', log, storage, http: { addr: address } }))
    this.#host.spawn(['docker-registry', 'serve', settings], { logFile: join(stateDir, 'registry.log') })
    await eventually(address, () => this.#host.run(['curl', '--silent', '--head', address]))
  }

  /** Stores an image, and creates or moves its tag. */
  push(repository: string, tag: string, config: Buffer, layers: readonly RegistryBlob[]): void {
    const directory = `repositories/${repository}`
    const manifest = {
      schemaVersion: 2,
      mediaType: MEDIA.ociManifest,
      config: this.#addBlob({ mediaType: MEDIA.ociConfig, content: config }, `${directory}/_layers`),
      layers: layers.map((layer) => this.#addBlob(layer, `${directory}/_layers`)),
    }
    const content = Buffer.from(JSON.stringify(manifest))
    const { digest } = this.#addBlob({ mediaType: MEDIA.ociManifest, content }, `${directory}/_manifests/revisions`)
    this.#store(`${directory}/_manifests/tags/${tag}/current/link`, digest)
  }

  /** Pushes the image of an archive in the format of `docker save`, without compressing its layers. */
  pushArchive(repository: string, tag: string, archive: string): void {
    const read = (member: string): Buffer => execFileSync('tar', ['-xOf', archive, member], { maxBuffer: 2 ** 30 })
    const [image] = JSON.parse(read('manifest.json').toString()) as [{ Config: string; Layers: string[] }]
    const layers = image.Layers.map((member) => ({ mediaType: MEDIA.ociLayer, content: read(member) }))
    this.push(repository, tag, read(image.Config), layers)
  }

  #addBlob({ mediaType, content }: RegistryBlob, links: string) {
    const hash = sha256(content)
    const digest = `sha256:${hash}`
    this.#store(`blobs/sha256/${hash.slice(0, 2)}/${hash}/data`, content)
    this.#store(`${links}/sha256/${hash}/link`, digest)
    return { mediaType, digest, size: content.length }
  }

  #store(name: string, content: string | Buffer): void {
    const path = join(this.#host.stateDir, 'docker/registry/v2', name)
    mkdirSync(dirname(path), { recursive: true })
    // The registry may be reading the file.
    writeFileSync(`${path}.new`, content)
    renameSync(`${path}.new`, path)
  }
}
