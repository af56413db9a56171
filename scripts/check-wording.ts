/**
 * Part of `npm run lint`: rejects words for which the field has a standard term, comments that are wider than the
 * code, and comments among the shell commands of the docs. It reads prose, identifiers and file names alike, so it
 * lists only words that are never right.
 */
import { globSync, readFileSync } from 'node:fs'
import { join } from 'node:path'

const ROOT = join(import.meta.dirname, '..')
const CHECKED = [
  '*.md',
  '.github/**/*.md',
  '{src,dashboard,test,scripts,deploy,docs,proto}/**/*.{ts,tsx,js,proto,sh,md}',
]
const EXCLUDED = ['proto/gen/**', 'test/fixtures/**', 'scripts/check-wording.ts', 'test/unit/source/wording.test.ts']

/** Prettier's `printWidth`. Prettier does not wrap comments. */
const MAX_COLUMNS = 120

const SHELL_LANGUAGES = ['', 'sh', 'bash', 'zsh', 'shell', 'console']

const REPLACEMENTS: readonly (readonly [RegExp, string])[] = [
  [/\bfolders?\b/, 'directory'],
  [/\bprocessors?\b/, 'CPU'],
  [/\brights\b/, 'permissions, or privileges'],
  [/\bcure[sd]?\b/, 'fix, or workaround'],
  [/\bdamaged\b/, 'corrupt'],
  [/\bjudg(e[sd]?|ing)\b/, 'verify, or authorise'],
  [/\b(time-out|set-up|clean-up|look-up|back-off)s?\b/, 'the word without its hyphen'],
  [/\bagain and again\b/, 'repeatedly'],
  [/\bfor good\b/, 'permanently'],
  [/\bat once\b/, 'immediately, or concurrently'],
  // Each of these has had several meanings. See "The life of a task" in docs/reference/nomenclature.md.
  [/\b(ready tasks?|unready)\b/, 'serving, or prepared'],
  [/\b((draining|drained) (tasks?|endpoints?)|task\.draining|drain loop)\b/, 'withdrawing, or withdrawal'],
  [/\bis move\b(?! candidate)/, 'optional move, departure, or volume move'],
  [/\b(evicts?|evicting|evictions?)\b/, 'terminate, reject, delete, or planned reboot; "evicted" is a kill for memory'],
  [/\b(retir(e[sd]?|ing) (an? |the )?(old )?tasks?|retirements?)\b/, 'terminate'],
]

/** Names that disks, clients, other nodes or other programs depend on. */
const FIXED_NAMES: readonly RegExp[] = [
  // Stored values and error codes
  /(['"`])[a-z-]*(folders?|damaged)[a-z-]*\1/g,
  /[.'!]damaged|former-folders\.jsonl|writableFolders/g,
  // Fields and flags
  /\b(Folder|[hH]ostFolders)\b|[-+]host-folders?|host_folders|\.folders\b|\b(folders?|damaged):/g,
  /progress\.eviction|\beviction\??:/g,
  /[aA]dminRights|admin_rights|'admin rights'|ESSAIM_JUDGE_CACHE/g,
  // Linux and Docker
  /SCM_?RIGHTS/gi,
  /files\/folders|multiple containers at once|all at once\)/g,
]

/** Returns the line in lower case, with identifiers split into words, and without the fixed names. */
function toWords(line: string): string {
  return FIXED_NAMES.reduce((rest, name) => rest.replaceAll(name, ' '), line)
    .replaceAll(/(?<=[a-z\d])(?=[A-Z])|_/g, ' ')
    .toLowerCase()
}

/** Links, indented examples and directives cannot be wrapped. */
function isWideComment(line: string): boolean {
  return line.length > MAX_COLUMNS && /^\s*(\/\/|\/\*\*|\*) (?! {4}|eslint-)/.test(line) && !line.includes('://')
}

/**
 * Returns the numbers of the lines that have a comment in a block of shell commands: one that is indented, or fenced
 * with a shell's name or with none. An interactive zsh, the Mac's shell, takes such a comment for arguments.
 */
function findShellComments(markdown: string): ReadonlySet<number> {
  const numbers = new Set<number>()
  let language: string | undefined
  for (const [index, line] of markdown.split('\n').entries()) {
    const fence = /^\s*```(\w*)$/.exec(line)
    if (fence) {
      language = language === undefined ? fence[1] : undefined
      continue
    }
    const isCommand = language === undefined ? line.startsWith('    ') : SHELL_LANGUAGES.includes(language)
    const unquoted = line.replaceAll(/'[^']*'|"[^"]*"/g, 'word')
    if (isCommand && /(^|\s)#/.test(unquoted)) numbers.add(index + 1)
  }
  return numbers
}

/** Returns one message for each problem, as `path:line: text`. Line 0 is the file's name. */
export function checkWording(path: string, text: string): readonly string[] {
  const shellComments = findShellComments(path.endsWith('.md') ? text : '')
  return [path, ...text.split('\n')].flatMap((line, number) => {
    const words = toWords(line)
    const problems = REPLACEMENTS.flatMap(([pattern, replacement]) => {
      const found = pattern.exec(words)
      return found ? [`instead of "${found[0]}", write: ${replacement}`] : []
    })
    if (!path.endsWith('.md') && isWideComment(line)) problems.push(`wrap this comment at ${MAX_COLUMNS} columns`)
    if (shellComments.has(number)) problems.push('zsh takes this comment for arguments: move it into the text')
    return problems.map((problem) => `${path}:${number}: ${problem}`)
  })
}

if (import.meta.main) {
  const paths = globSync(CHECKED, { cwd: ROOT, exclude: EXCLUDED })
  const problems = paths.flatMap((path) => checkWording(path, readFileSync(join(ROOT, path), 'utf8')))
  for (const problem of problems) console.error(problem)
  if (problems.length > 0) process.exitCode = 1
}
