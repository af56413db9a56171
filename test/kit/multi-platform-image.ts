/** Writes an OCI archive as BuildKit does for two platforms, with attestations for the first. */
import { execFileSync } from 'node:child_process'
import { createHash } from 'node:crypto'
import { mkdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { gzipSync } from 'node:zlib'
import type { OciDescriptor } from '../../src/shared/api-types/images.ts'
import { MEDIA } from '../../src/runtime/image/manifest.ts'
import { machinePlatform } from '../../src/runtime/image/platform.ts'

export const OWN_PLATFORM = machinePlatform(process.arch)
export const OTHER_PLATFORM = { os: 'linux', architecture: 's390x' }
export const PREDICATES = ['https://spdx.dev/Document', 'https://slsa.dev/provenance/v1'] as const

const EMPTY_TAR = Buffer.alloc(1024)
const digestOf = (content: Buffer): string => `sha256:${createHash('sha256').update(content).digest('hex')}`

/** @returns the path of the archive */
export function writeMultiPlatformImage(directory: string, name: string): string {
  mkdirSync(join(directory, 'blobs/sha256'), { recursive: true })
  const blob = (mediaType: string, value: object): OciDescriptor => {
    const content = Buffer.isBuffer(value) ? value : Buffer.from(JSON.stringify(value))
    const digest = digestOf(content)
    writeFileSync(join(directory, 'blobs', digest.replace(':', '/')), content)
    return { mediaType, digest, size: content.length }
  }
  const manifest = (platform: typeof OWN_PLATFORM, layers: readonly OciDescriptor[]): OciDescriptor => {
    const config = blob(MEDIA.ociConfig, {
      ...platform,
      rootfs: { type: 'layers', diff_ids: layers.map(() => digestOf(EMPTY_TAR)) },
    })
    return { ...blob(MEDIA.ociManifest, { schemaVersion: 2, mediaType: MEDIA.ociManifest, config, layers }), platform }
  }
  const layers = [blob(`${MEDIA.ociLayer}+gzip`, gzipSync(EMPTY_TAR))]
  const own = manifest(OWN_PLATFORM, layers)
  const statements = PREDICATES.map((predicateType) => ({
    ...blob('application/vnd.in-toto+json', { predicateType }),
    annotations: { 'in-toto.io/predicate-type': predicateType },
  }))
  const attestation = {
    ...manifest({ os: 'unknown', architecture: 'unknown' }, statements),
    annotations: { 'vnd.docker.reference.type': 'attestation-manifest', 'vnd.docker.reference.digest': own.digest },
  }
  const manifests = [own, manifest(OTHER_PLATFORM, layers), attestation]
  const index = {
    ...blob(MEDIA.ociIndex, { schemaVersion: 2, mediaType: MEDIA.ociIndex, manifests }),
    annotations: { 'io.containerd.image.name': name },
  }
  writeFileSync(join(directory, 'index.json'), JSON.stringify({ schemaVersion: 2, manifests: [index] }))
  writeFileSync(join(directory, 'oci-layout'), JSON.stringify({ imageLayoutVersion: '1.0.0' }))
  execFileSync('tar', ['-C', directory, '-cf', `${directory}.tar`, 'blobs', 'index.json', 'oci-layout'])
  return `${directory}.tar`
}
