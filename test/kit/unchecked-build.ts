/** Makes a build without the checks of paths. The real build has no switch for this, so a copy of dist/ is edited. */
import assert from 'node:assert/strict'
import { chmodSync, cpSync, mkdtempSync, readdirSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { OPEN_DIRECTORY, RESOLVE_NO_XDEV } from '../../src/runtime/tree/syscalls.ts'

const PRODUCT = join(import.meta.dirname, '../..')

/** A file in src/, one of its functions, and the statement that is put at the function's start. */
export type Edit = readonly [file: string, name: string, statement: string]

const FS = `process.getBuiltinModule('fs')`
const IS_HELPER = `process.argv[1].endsWith('copy-job.js')`

/**
 * Goes wherever the kernel lets a path lead. If that is nowhere, the real code goes on, so that honest links still
 * work.
 */
const openBlindly = (flags: string | number): string =>
  `try { return ${FS}.openSync('/proc/self/fd/' + arguments[0] + '/' + arguments[1], ${flags}) } catch {}`

export const WITHOUT_CHECKS: readonly Edit[] = [
  // essaimd itself keeps openat2, which is its only confinement for a single path. RESOLVE_NO_XDEV finds mount points.
  [
    'runtime/tree/syscalls.ts',
    'openInRoot',
    `if (${IS_HELPER} && arguments[3] !== ${RESOLVE_NO_XDEV}) ${openBlindly('arguments[2]')}`,
  ],
  ['runtime/tree/walk.ts', 'openEntry', openBlindly(OPEN_DIRECTORY)],
  ['runtime/tree/links.ts', 'resolveInRoot', 'return arguments[1]'],
  ['shared/tar/rewriter.ts', 'innerPath', `return arguments[0] || '.'`],
  [
    'runtime/layers/extract-into.ts',
    'splitEntryPath',
    `return arguments[0].split('/').filter((name) => name !== '' && name !== '.')`,
  ],
  ['runtime/layers/whiteouts.ts', 'realDirectory', `return arguments[0] + '/' + arguments[1]`],
  [
    'runtime/layers/init-layer.ts',
    'clearWay',
    `const top = arguments[0] + '/' + arguments[1].split('/')[1]
    if (${FS}.existsSync(top) && ${FS}.lstatSync(top).isSymbolicLink()) return`,
  ],
  ['shared/dockerfile/instructions.ts', 'checkDocumentName', 'return'],
  ['engine/build/buildkit/file-sync.ts', 'checkPath', 'return'],
  ['engine/build/context.ts', 'fileNameOf', `return decodeURIComponent(arguments[0].split('/').pop()) || undefined`],
  ['stacks/file-trees/format.ts', 'parseDirectory', 'return JSON.parse(arguments[0].toString())'],
]

/** Without the checks, an attack must still be harmless, but need not be refused. */
export const HAS_CHECKS = process.env['ESSAIM_TEST_UNCHECKED'] === undefined

/** Returns a directory with bin/ and a dist/ without the checks. It is removed when this process exits. */
export function createUncheckedProduct(): string {
  const directory = mkdtempSync('/var/tmp/essaim-unchecked-')
  process.once('exit', () => rmSync(directory, { recursive: true, force: true }))
  chmodSync(directory, 0o755)
  cpSync(join(PRODUCT, 'bin'), join(directory, 'bin'), { recursive: true })
  editBuild(directory, WITHOUT_CHECKS)
  return directory
}

/** Returns the new dist/ in the directory. Fails if an edit does not find its function. */
export function editBuild(directory: string, edits: readonly Edit[]): string {
  const dist = join(directory, 'dist')
  cpSync(join(PRODUCT, 'dist'), dist, { recursive: true, filter: (path) => !/\.map$|compile-cache/.test(path) })
  for (const each of ['node_modules', 'package.json']) symlinkSync(join(PRODUCT, each), join(directory, each))
  const unused = new Set(edits)
  const apply = (code: string, edit: Edit): string => {
    const [file, name, statement] = edit
    if (!code.startsWith(`// src/${file}\n`)) return code
    return code.replace(new RegExp(`^(async )?function ${name}\\d*\\(.*\\) \\{$`, 'm'), (start) => {
      unused.delete(edit)
      return `${start} ${statement};`
    })
  }
  for (const bundle of readdirSync(dist).filter((each) => each.endsWith('.js'))) {
    const modules = readFileSync(join(dist, bundle), 'utf8').split(/^(?=\/\/ src\/)/m)
    writeFileSync(join(dist, bundle), modules.map((code) => edits.reduce(apply, code)).join(''))
  }
  assert.deepEqual([...unused], [])
  return dist
}
