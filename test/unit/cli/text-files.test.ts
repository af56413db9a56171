/** Files as editors and shells save them. */
import assert from 'node:assert/strict'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { Readable } from 'node:stream'
import { buffer } from 'node:stream/consumers'
import { after, test } from 'node:test'
import { configFault, readConfigFile, writeConfigFile } from '../../../src/cli/config-file.ts'
import { contextOfDirectory } from '../../../src/cli/image/build-context.ts'
import { readEnvFile } from '../../../src/cli/service/values.ts'
import { currentDirectory } from '../../../src/cli/stack/directory.ts'
import { readTextFile, readTextInput, readValueFile } from '../../../src/cli/text-files.ts'
import { readCommandLine } from '../../../src/daemon/config/command-line.ts'
import { IgnoreRules } from '../../../src/shared/api-types/dockerignore.ts'
import { loadComposeFiles } from '../../../src/shared/compose/load.ts'

const top = mkdtempSync(join(tmpdir(), 'essaim-text-'))
after(() => rmSync(top, { recursive: true }))

/** Returns a new directory with these files. */
function save(files: Record<string, string | Buffer>): string {
  const directory = mkdtempSync(join(top, 'files-'))
  for (const [name, content] of Object.entries(files)) writeFileSync(join(directory, name), content)
  return directory
}

function loadEnvironment(workingDir: string) {
  const { project } = loadComposeFiles([], { directory: { ...currentDirectory(), workingDir }, environment: {} })
  return project.services.get('web')?.environment
}

const COMPOSE = 'services:\r\n  web:\r\n    environment: { A: "${CITY}", B: Orléans }\r\n'
const ENCODINGS = {
  'UTF-8 with a byte order mark': (text: string) => Buffer.from(`\uFEFF${text}`),
  'UTF-16': (text: string) => Buffer.from(`\uFEFF${text}`, 'utf16le'),
  'big-endian UTF-16': (text: string) => Buffer.from(`\uFEFF${text}`, 'utf16le').swap16(),
}

for (const [name, encode] of Object.entries(ENCODINGS)) {
  test(`env files, Compose files and standard input may be ${name}`, async () => {
    const directory = save({ '.env': encode('CITY=Köln\r\nPORT=80\r\n'), 'compose.yaml': encode(COMPOSE) })
    assert.deepEqual(readEnvFile(join(directory, '.env'), {}), ['CITY=Köln', 'PORT=80'])
    assert.deepEqual(loadEnvironment(directory), { A: 'Köln', B: 'Orléans' })
    assert.equal(await readTextInput(Readable.from([encode(COMPOSE)])), COMPOSE)
  })

  test(`config.json and daemon.json may be ${name}`, () => {
    const text = '{"log-level": "warn"}\r\n'
    const directory = save({ 'config.json': encode('{"detachKeys":"a"}'), saved: encode(text), clean: text })
    assert.deepEqual(readConfigFile(directory), { detachKeys: 'a' })
    const read = (file: string) => JSON.stringify(readCommandLine(['--config-file', join(directory, file)], 'test'))
    assert.equal(read('saved').replaceAll('/saved', '/clean'), read('clean'))
  })

  test(`a .dockerignore in ${name} keeps its files out of the context`, async () => {
    const files = { Dockerfile: 'FROM scratch', '.dockerignore': encode('.env\r\n'), '.env': 'hush', page: 'hello' }
    const { archive } = await contextOfDirectory(save(files), undefined, Readable.from([]))
    const content = await buffer(archive)
    assert.deepEqual([content.includes('hello'), content.includes('hush')], [true, false])
  })
}

test('a value in Windows-1252 is refused with its place, and is not shown', async () => {
  const directory = save({ '.env': Buffer.from('A=1\r\nCITY=Köln\r\n', 'latin1'), 'compose.yaml': COMPOSE })
  const file = join(directory, '.env')
  const error = { code: 'text-encoding', message: `${file}:2: a name or value is not UTF-8; save the file as UTF-8` }
  assert.throws(() => readEnvFile(file, {}), error)
  assert.throws(() => loadEnvironment(directory), error)
  await assert.rejects(readValueFile(file, Readable.from([])), { code: 'text-encoding' })
  assert.throws(() => new IgnoreRules(readTextFile(file)), { code: 'text-encoding' })
})

test('UTF-16 without a byte order mark is refused', () => {
  const directory = save({ '.env': Buffer.from('CITY=Bonn\r\n', 'utf16le'), 'compose.yaml': COMPOSE })
  assert.throws(() => readEnvFile(join(directory, '.env'), {}), { code: 'text-encoding' })
  assert.throws(() => loadEnvironment(directory), { code: 'text-encoding' })
})

test('lines may end with a carriage return alone', () => {
  const directory = save({ '.env': '# a\rCITY=Bonn\r', 'compose.yaml': `# a\r${COMPOSE.replaceAll('\n', '')}` })
  assert.deepEqual(readEnvFile(join(directory, '.env'), {}), ['CITY=Bonn'])
  assert.equal(loadEnvironment(directory)?.['A'], 'Bonn')
  assert.ok(new IgnoreRules('# a\r.env\r').excludes('.env'))
})

test('a comment may have any bytes', () => {
  const directory = save({ '.env': Buffer.from('# Köln\nCITY=Bonn\n', 'latin1'), 'compose.yaml': COMPOSE })
  assert.deepEqual(readEnvFile(join(directory, '.env'), {}), ['CITY=Bonn'])
  assert.equal(loadEnvironment(directory)?.['A'], 'Bonn')
})

test('an empty config.json sets nothing, and can be written', () => {
  const directory = save({ 'config.json': '' })
  assert.equal(configFault(directory), undefined)
  writeConfigFile(directory, { credsStore: 'pass' })
  assert.deepEqual(readConfigFile(directory), { credsStore: 'pass' })
})

test('a file or an input of more than 4 MiB is refused', async () => {
  const largest = Buffer.alloc(4 << 20, '#')
  const directory = save({ largest, 'compose.yaml': Buffer.alloc(largest.length + 1, '#') })
  assert.equal(readTextFile(join(directory, 'largest')).length, largest.length)
  assert.throws(() => loadEnvironment(directory), { code: 'compose-file', message: /yaml is larger than 4 MiB/ })
  await assert.rejects(readTextInput(Readable.from([largest, largest])), { code: 'file-too-large' })
})
