/** Messages tell users which command to run. */
import assert from 'node:assert/strict'
import { globSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { isGroup } from '../../../src/cli/command.ts'
import { loadGroups } from '../../../src/cli/groups.ts'

const ROOT = join(import.meta.dirname, '../../..')

test('each essaim command that a message or the dashboard names exists', async () => {
  const groups = (await loadGroups([])).filter(isGroup).filter(({ defaultCommand }) => defaultCommand === undefined)
  const named = globSync('{src,dashboard/src}/**/*.{ts,tsx}', { cwd: ROOT }).flatMap((file) => [
    ...readFileSync(join(ROOT, file), 'utf8').matchAll(/\bessaim ([a-z]+) ([a-z][a-z-]+)/g),
  ])
  assert.ok(named.length > 100)
  const unknown = named.filter(([, group, command = '']) => {
    const commands = groups.find(({ name }) => name === group)?.commands
    return commands?.every(({ name, aliases = [] }) => ![name, ...aliases].includes(command))
  })
  assert.deepEqual(
    unknown.map(([text]) => text),
    [],
  )
})
