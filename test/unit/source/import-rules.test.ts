/** The rules of eslint.config.js report forbidden imports. A rule that a later one replaces would pass silently. */
import assert from 'node:assert/strict'
import { readdirSync } from 'node:fs'
import { join, posix } from 'node:path'
import { test } from 'node:test'
import { ESLint } from 'eslint'
import tseslint from 'typescript-eslint'

const ROOT = join(import.meta.dirname, '../../..')
/** Without type information, a file need not exist, and a check takes milliseconds. */
const eslint = new ESLint({ cwd: ROOT, overrideConfig: tseslint.configs.disableTypeChecked })

const RULES = ['essaim/import-direction', 'no-restricted-imports', 'no-restricted-syntax']

async function isReported(directory: string, module: string): Promise<boolean> {
  const specifier = module.endsWith('.ts') ? `./${posix.relative(directory, module)}` : module
  const [result] = await eslint.lintText(`import '${specifier}'\n`, {
    filePath: join(ROOT, 'src', directory, 'new.ts'),
  })
  const rules = result?.messages.map(({ ruleId }) => ruleId) ?? []
  assert.ok(!rules.includes(null), 'ESLint cannot read the file')
  return rules.some((rule) => RULES.includes(rule ?? ''))
}

const MANAGER = readdirSync(join(ROOT, 'src/manager'), { withFileTypes: true })
  .filter((entry) => entry.isDirectory())
  .map(({ name }) => `manager/${name}`)

const FORBIDDEN: readonly (readonly [directories: readonly string[], module: string])[] = [
  [MANAGER, 'overlay/linux/netlink.ts'],
  [MANAGER, 'ingress/haproxy/index.ts'],
  [MANAGER, 'engine/build/index.ts'],
  [[...MANAGER, 'worker', 'api', 'cli', 'shared/base'], 'daemon/parts.ts'],
  [['manager/orchestrator', 'manager/allocator'], 'manager/scheduler/index.ts'],
  [['worker', 'runtime', 'overlay', 'overlay/plan', 'cli'], 'manager/store/index.ts'],
  [['overlay', 'overlay/linux'], 'runtime/image/index.ts'],
  [['overlay/plan'], 'overlay/linux/netlink.ts'],
  [['manager/backup', 'manager/forecast', 'manager/replication'], 'manager/dispatcher/index.ts'],
  [MANAGER, 'data/backup/index.ts'],
  [['manager/scheduler', 'manager/dispatcher/leader'], 'manager/backup/index.ts'],
  [['data/backup'], 'api/control-client.ts'],
  [['stacks/file-trees', 'shared/peer'], 'runtime/tree/index.ts'],
  [['api'], 'api/dashboard/server.ts'],
  [['shared/compose', 'shared/syntax'], 'cli/values.ts'],
  [['shared/compose', 'shared/syntax', 'manager/placement', 'manager/raft/core'], 'node:fs'],
  [['runtime/tree', 'overlay/linux', 'manager/store'], 'koffi'],
]

for (const [directories, module] of FORBIDDEN) {
  test(`ESLint reports an import of ${module} in the directories that must not use it`, async () => {
    for (const directory of directories) assert.ok(await isReported(directory, module), `src/${directory}`)
  })
}

for (const [directory, module] of [
  ['manager/allocator', 'shared/ipam/index.ts'],
  ['manager/acme', 'shared/http-routes/index.ts'],
  ['manager/orchestrator', 'manager/placement/index.ts'],
  ['manager/control/status', 'manager/backup/index.ts'],
  ['manager/replication', 'shared/replication/index.ts'],
  ['cli', 'shared/compose/load.ts'],
] as const) {
  test(`ESLint allows an import of ${module} in src/${directory}`, async () => {
    assert.equal(await isReported(directory, module), false)
  })
}

async function listMessages(file: string, text: string): Promise<string> {
  const [result] = await eslint.lintText(text, { filePath: join(ROOT, 'src', file) })
  return result?.messages.map(({ message }) => message).join('\n') ?? ''
}

test('ESLint reports a new import of a feature by the core, also in a file that has an exception', async () => {
  const text = "import '../../shared/access/index.ts'\n"
  const refusal = /core may not import the feature "Users and containment"/
  assert.match(await listMessages('manager/scheduler/new.ts', text), refusal)
  assert.match(await listMessages('manager/task-rules/servers.ts', text), refusal)
  assert.equal(await listMessages('manager/task-rules/grants.ts', text), '')
})

test('ESLint reports an import of a composing file by the core, because that file could pass a feature on', async () => {
  for (const [file, specifier] of [
    ['manager/scheduler/new.ts', '../manager.ts'],
    ['manager/control/new.ts', './index.ts'],
    ['worker/tasks/new.ts', '../index.ts'],
  ] as const)
    assert.match(await listMessages(file, `import '${specifier}'\n`), /may import any feature/, file)
})

test('ESLint reports an exception that is no longer needed', async () => {
  assert.match(await listMessages('manager/task-rules/grants.ts', 'export {}\n'), /Remove it from FEATURE_IMPORTS/)
})

test('ESLint reports a file that belongs neither to the core nor to a feature', async () => {
  for (const file of ['manager/loose.ts', 'shared/new/index.ts'])
    assert.match(await listMessages(file, 'export {}\n'), /Add the directory to CORE or FEATURES/, file)
})

test('ESLint allows spawn in src, but no other way to run a program', async () => {
  const rulesFor = async (name: string) => {
    const text = `import { ${name} } from 'node:child_process'\n${name}('true')\n`
    const [result] = await eslint.lintText(text, { filePath: join(ROOT, 'src/runtime/new.ts') })
    return result?.messages.map(({ ruleId }) => ruleId)
  }
  for (const name of ['exec', 'execFile', 'execFileSync', 'spawnSync'])
    assert.deepEqual(await rulesFor(name), ['@typescript-eslint/no-restricted-imports'], name)
  assert.deepEqual(await rulesFor('spawn'), [])
})

test('ESLint reports several assignments that are packed into one statement', async () => {
  const isPacked = async (text: string) => {
    const [result] = await eslint.lintText(text, { filePath: join(ROOT, 'src/runtime/new.ts') })
    return result?.messages.some(({ ruleId }) => ruleId === 'essaim/one-assignment')
  }
  assert.equal(await isPacked('const [a, b] = [1, 2]'), true)
  assert.equal(await isPacked('const [a, b] = [1, 2] as const'), true)
  assert.equal(await isPacked('[a, b] = [1, 2]'), true)
  assert.equal(await isPacked('const [first] = [...names]'), false)
})

test('ESLint reports existsSync, and handlers that discard an unknown error', async () => {
  const discards = async (text: string) => {
    const [result] = await eslint.lintText(text, { filePath: join(ROOT, 'src/runtime/new.ts') })
    return result?.messages.some(({ ruleId }) => /no-discarded-errors|no-exists-sync/.test(ruleId ?? ''))
  }
  const rejected = [
    "import { existsSync } from 'node:fs'",
    'try { read() } catch {}',
    'try { read() } catch (_error) { remove() }',
    'read().catch(() => [])',
    'read().then(use, () => false)',
    'const noop = () => undefined; read().catch(noop)',
  ]
  const accepted = [
    "read().catch(ignoreErrno('ENOENT'))",
    'try { read() } catch (error) { log(error) }',
    'try { parse() } catch { throw invalid() }',
  ]
  for (const text of rejected) assert.equal(await discards(text), true, text)
  for (const text of accepted) assert.equal(await discards(text), false, text)
})
