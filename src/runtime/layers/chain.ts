/** Computes chain ids, which identify a stack of layers. Source: OCI image specification, "Layer ChainID". */
import { createHash } from 'node:crypto'

/** Returns `sha256:` and 64 lower-case hexadecimal digits. */
export function sha256Digest(content: string | Uint8Array): string {
  return `sha256:${createHash('sha256').update(content).digest('hex')}`
}

/** Returns the chain id of a layer on top of `parent`, which is '' for the lowest layer. */
export function computeChain(parent: string, diffId: string): string {
  return parent === '' ? diffId : sha256Digest(`${parent} ${diffId}`)
}

/** Returns one chain id per layer, lowest layer first. */
export function computeChains(diffIds: readonly string[]): readonly string[] {
  const chains: string[] = []
  for (const diffId of diffIds) chains.push(computeChain(chains.at(-1) ?? '', diffId))
  return chains
}

/** Returns the hexadecimal digits of a digest. */
export function digestHex(digest: string): string {
  return digest.slice(digest.indexOf(':') + 1)
}
