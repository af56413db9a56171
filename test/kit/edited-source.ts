/** Runs the product with small edits of its source. The checkout does not change. */
import { execFileSync } from 'node:child_process'
import { cpSync, mkdirSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs'
import { registerHooks } from 'node:module'
import { join } from 'node:path'

const ROOT = join(import.meta.dirname, '../..')

export interface SourceEdit {
  /** Relative to the checkout. */
  readonly file: string
  readonly find: string | RegExp
  /** The replacement, as for `String.replace`. */
  readonly put: string
}

/** Returns the text after the edit. @throws if the edit no longer fits the source */
export function edited(text: string, { file, find, put }: SourceEdit): string {
  const after = text.replace(find, put)
  if (after === text) throw new Error(`${file} has no ${String(find)}`)
  return after
}

/** Builds an edited copy of the checkout in the directory, which must not exist. */
export function buildEdited(directory: string, edits: readonly SourceEdit[]): void {
  mkdirSync(directory)
  for (const part of ['src', 'dashboard', 'proto', 'scripts', 'bin', 'package.json', 'tsconfig.json'])
    cpSync(join(ROOT, part), join(directory, part), { recursive: true })
  symlinkSync(join(ROOT, 'node_modules'), join(directory, 'node_modules'))
  for (const edit of edits) {
    const file = join(directory, edit.file)
    writeFileSync(file, edited(readFileSync(file, 'utf8'), edit))
  }
  execFileSync(process.execPath, [join(directory, 'scripts/build.ts')], { stdio: ['ignore', 'ignore', 'inherit'] })
}

/** Edits the modules that this process imports from now on. */
export function importEdited(edits: readonly SourceEdit[]): void {
  registerHooks({
    load(url, context, next) {
      const own = edits.filter(({ file }) => url.endsWith(`/${file}`))
      if (own.length === 0) return next(url, context)
      return { ...next(url, context), source: own.reduce(edited, readFileSync(new URL(url), 'utf8')) }
    },
  })
}
