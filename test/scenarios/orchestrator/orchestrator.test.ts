/**
 * Runs the transcripts of the orchestrator on a manual clock. `REWRITE=1` writes the expected output again. Review the
 * difference before you commit it.
 */
import assert from 'node:assert/strict'
import { readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { basename } from 'node:path'
import { test } from 'node:test'
import { run } from './commands.ts'
import { World } from './world.ts'

const DIRECTORY = new URL('.', import.meta.url)
const REWRITE = process.env['REWRITE'] === '1'

/** A comment, or a command with its response. */
async function replay(text: string): Promise<string> {
  const world = new World()
  await world.lead()
  const lines: string[] = []
  for (const line of text.split('\n')) {
    if (line.startsWith('#') || line === '') lines.push(line)
    else if (line.startsWith('> ')) {
      lines.push(line, ...(await run(world, line.slice(2))).map((response) => `  ${response}`))
    }
  }
  await world.resign()
  return `${lines.join('\n').trimEnd()}\n`
}

for (const name of readdirSync(DIRECTORY).filter((file) => file.endsWith('.txt'))) {
  test(basename(name, '.txt').replaceAll('-', ' '), async () => {
    const file = new URL(name, DIRECTORY)
    const expected = readFileSync(file, 'utf8')
    const actual = await replay(expected)
    if (REWRITE) writeFileSync(file, actual)
    else assert.equal(actual, expected)
  })
}
