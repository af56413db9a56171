/**
 * Packs the `essaim` command and the dashboard's page from `dist/` as an npm package, for macOS, Windows and Linux.
 *
 *     node deploy/package/client.ts [--out DIRECTORY] [--repository URL --key FILE]
 *
 * Prints the file. `swarm init --ssh` of this client installs from the repository, unless the user names a package.
 */
import { cpSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'
import { parseArgs } from 'node:util'
import { createSync } from 'tar'
import { checkRepository } from '../../src/shared/api-types/maintenance.ts'

const ROOT = join(import.meta.dirname, '../..')
const OLDEST_NODE = 26

/** Every version of Node.js must be able to read this file. */
const ENTRY = `#!/usr/bin/env node
if (parseInt(process.versions.node, 10) < ${OLDEST_NODE}) {
  console.error('essaim needs Node.js ${OLDEST_NODE} or later, and this is ' + process.version + '. Get it from https://nodejs.org.')
  process.exit(1)
}
require('./essaim.cjs')
`

const { values } = parseArgs({
  options: {
    out: { type: 'string', default: join(ROOT, 'out') },
    repository: { type: 'string' },
    key: { type: 'string', default: '' },
  },
})
const { name, version, license } = JSON.parse(readFileSync(join(ROOT, 'package.json'), 'utf8')) as Record<
  string,
  string
>
const manifest = {
  name,
  version,
  description: 'The client and the dashboard of Essaim, a container cluster that speaks the Docker Engine API',
  license,
  engines: { node: `>=${OLDEST_NODE}` },
  bin: { essaim: 'main.cjs' },
}

const file = resolve(values.out, `${name}-${version}.tgz`)
const staged = mkdtempSync(join(tmpdir(), 'essaim-client-'))
try {
  const copy = (source: string, target: string): void =>
    cpSync(join(ROOT, source), join(staged, 'package', target), { recursive: true })
  for (const each of ['essaim.cjs', 'essaim-client.cjs', 'dashboard', 'licences.txt']) copy(`dist/${each}`, each)
  copy('LICENSE', 'LICENSE')
  copy('docs/guides/laptop.md', 'README.md')
  writeFileSync(join(staged, 'package/main.cjs'), ENTRY, { mode: 0o755 })
  writeFileSync(join(staged, 'package/package.json'), `${JSON.stringify(manifest, undefined, 2)}\n`)
  if (values.repository !== undefined) {
    const URL = values.repository.replace(/\/+$/, '')
    const Key = readFileSync(values.key, 'utf8')
    checkRepository(URL, Key)
    writeFileSync(join(staged, 'package/repository.json'), JSON.stringify({ URL, Key }))
  }
  mkdirSync(values.out, { recursive: true })
  // Without times and owners, two builds of one commit are identical.
  createSync({ file, cwd: staged, gzip: true, portable: true, mtime: new Date(0) }, ['package'])
} finally {
  rmSync(staged, { recursive: true, force: true })
}
process.stdout.write(`${file}\n`)
