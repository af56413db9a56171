/** Returns the engine's id. It is created once and kept in the data root. */
import { join } from 'node:path'
import { randomUUID } from 'node:crypto'
import { readWithSpare, writeWithSpareSync } from '../base/checked-file.ts'

export function engineId(dataRoot: string): string {
  const file = join(dataRoot, 'engine-id')
  const known = readWithSpare(file)
  if (known !== undefined) return known.trim()
  const id = randomUUID()
  writeWithSpareSync(file, id)
  return id
}
