/**
 * Runs the transcripts of Raft. Each block of a .txt file has commands, `----`, and their complete output. `REWRITE=1`
 * writes the output again. Review the difference before you commit it.
 */
import assert from 'node:assert/strict'
import fs from 'node:fs'
import path from 'node:path'
import { test } from 'node:test'
import { World } from './world.ts'

const directory = import.meta.dirname

for (const name of fs
  .readdirSync(directory)
  .filter((file) => file.endsWith('.txt'))
  .sort()) {
  test(name.slice(0, -4), () => {
    const file = path.join(directory, name)
    const world = new World()
    const text = fs.readFileSync(file, 'utf8').trimEnd()
    const blocks = text.split(/\n\n+/).map((block) => played(world, block))
    const now = `${blocks.join('\n\n')}\n`
    if (process.env['REWRITE'] === '1') fs.writeFileSync(file, now)
    else assert.equal(now, `${text}\n`)
  })
}

function played(world: World, block: string): string {
  const commands = block.split('\n----')[0]?.split('\n') ?? []
  const lines = commands.filter((line) => line !== '' && !line.startsWith('#'))
  if (lines.length === 0) return block
  const output = lines.flatMap((line) => world.run(line))
  return [...commands, '----', ...output].join('\n')
}
