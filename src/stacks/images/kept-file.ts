/**
 * The digests of the images that this node keeps for releases. A prune must respect them also while no leader responds.
 */
import { mkdirSync, readFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { writeDurably } from '../../shared/base/durable-file.ts'
import { pathExists } from '../../shared/base/read-state.ts'

const pathIn = (dataRoot: string): string => join(dataRoot, 'build', 'kept-images')

export function readKept(dataRoot: string): readonly string[] {
  return pathExists(pathIn(dataRoot))
    ? (readFileSync(pathIn(dataRoot), 'utf8').match(/^sha256:[a-f\d]{64}$/gm) ?? [])
    : []
}

export async function writeKept(dataRoot: string, digests: readonly string[]): Promise<void> {
  const text = digests.toSorted().join('\n')
  if (text === readKept(dataRoot).join('\n')) return
  mkdirSync(dirname(pathIn(dataRoot)), { recursive: true, mode: 0o700 })
  await writeDurably(pathIn(dataRoot), text)
}
