/**
 * `npm run bench -- NAME [--json]` runs one benchmark and prints a table. With `--json`, it prints one object per row
 * (name, value, unit, peer, ratio).
 *
 * Each file of this directory is a benchmark, and its first comment describes the method. docs/reference/benchmarks.md
 * has the results.
 */
import { readdirSync } from 'node:fs'
import { join } from 'node:path'
import { pathToFileURL } from 'node:url'

const names = readdirSync(import.meta.dirname)
  .filter((file) => file.endsWith('.ts') && file !== 'main.ts')
  .map((file) => file.slice(0, -3))
  .toSorted()
const [name] = process.argv.splice(2, 1)
if (name === undefined || !names.includes(name)) {
  process.stderr.write(`usage: npm run bench -- NAME [--json]\nNAME is one of: ${names.join(', ')}\n`)
  process.exitCode = 2
} else await import(pathToFileURL(join(import.meta.dirname, `${name}.ts`)).href)
