/** Makes images that cannot be compressed, and counts how often each machine sends them. */
import { randomBytes } from 'node:crypto'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import type { TestCluster, TestHost } from './cluster.ts'

const LAYER_SHARES = [4 / 8, 3 / 8, 1 / 8]

/** A directory with a Dockerfile that adds three layers, of `bytes` together, to the image `base:1`. */
export class RandomProject implements Disposable {
  readonly directory = mkdtempSync(join(tmpdir(), 'essaim-spread-'))
  readonly bytes: number

  constructor(bytes: number) {
    this.bytes = bytes
  }

  /** Gives all three layers new content. */
  write(): void {
    for (const [index, share] of LAYER_SHARES.entries())
      writeFileSync(join(this.directory, `part${index}`), randomBytes(Math.round(share * this.bytes)))
    const copies = LAYER_SHARES.map((_, index) => `COPY part${index} /\n`)
    writeFileSync(join(this.directory, 'Dockerfile'), `FROM base:1\n${copies.join('')}`)
  }

  [Symbol.dispose](): void {
    rmSync(this.directory, { recursive: true })
  }
}

async function sentBytes({ host }: TestHost): Promise<number> {
  const [link] = JSON.parse(await host.run(['ip', '-json', '-stats', 'link', 'show', 'eth0'])) as [
    { stats64: { tx: { bytes: number } } },
  ]
  return link.stats64.tx.bytes
}

/** Returns for each machine how many times it has sent `bytes` during `action`. */
export async function countCopies(
  cluster: TestCluster,
  bytes: number,
  action: () => Promise<unknown>,
): Promise<readonly number[]> {
  const earlier = await Promise.all(cluster.hosts.map(sentBytes))
  await action()
  const later = await Promise.all(cluster.hosts.map(sentBytes))
  return later.map((sent, index) => Number(((sent - earlier[index]!) / bytes).toFixed(2)))
}
