/** Parses `--chmod` of COPY and ADD. Source: POSIX, chmod, with a umask of 0. */
import { invalidArgument } from '../base/errors.ts'

/** Returns the new permissions of a file, from its `st_mode`. */
export type ModeChange = (mode: number) => number

const PERMISSIONS = 0o7777
const FILE_TYPE = 0o170000
const DIRECTORY = 0o040000
const EXECUTE = 0o111
const CLASSES: Readonly<Record<string, number>> = { u: 0o4700, g: 0o2070, o: 0o1007, a: PERMISSIONS }
const BITS: Readonly<Record<string, number>> = { r: 0o444, w: 0o222, x: EXECUTE, s: 0o6000, t: 0o1000 }
/** Where the permissions of a class are, for `g=u`. */
const SHIFTS: Readonly<Record<string, number>> = { u: 6, g: 3, o: 0 }
/** Each operation is applied to each copied file. */
const MAX_LENGTH = 100

interface Operation {
  /** The bits that it may change. */
  readonly mask: number
  readonly operator: string
  readonly letters: readonly string[]
}

/** Parses `755` or `u=rwX,go+r`. Returns undefined for ''. @throws invalid-argument `bad-mode` */
export function parseMode(text: string): ModeChange | undefined {
  if (text === '') return undefined
  if (text.length > MAX_LENGTH) throw badMode(text)
  if (/^0*[0-7]{1,4}$/.test(text)) return () => Number.parseInt(text, 8)
  const operations = text.split(',').flatMap(parseClause)
  return (mode) => operations.reduce(applyOperation, mode) & PERMISSIONS
}

const badMode = (text: string): Error =>
  invalidArgument(
    'bad-mode',
    `invalid chmod parameter: '${text}'. it should be octal and between 0 and 07777, or symbolic such as u=rwX,go=rX`,
  )

function parseClause(clause: string): readonly Operation[] {
  const [, classes = '', actions] = /^([ugoa]*)((?:[-+=](?:[ugo]|[rwxXst]*))+)$/.exec(clause) ?? []
  if (actions === undefined) throw badMode(clause)
  const mask = [...(classes || 'a')].reduce((all, name) => all | (CLASSES[name] ?? 0), 0)
  return actions.split(/(?=[-+=])/).map(([operator = '', ...letters]) => ({ mask, operator, letters }))
}

function applyOperation(mode: number, { mask, operator, letters }: Operation): number {
  const bits = letters.reduce((all, letter) => all | toBits(letter, mode), 0) & mask
  if (operator === '+') return mode | bits
  if (operator === '-') return mode & ~bits
  return (mode & ~mask) | bits
}

function toBits(letter: string, mode: number): number {
  const shift = SHIFTS[letter]
  if (shift !== undefined) return ((mode >> shift) & 0o7) * EXECUTE
  if (letter === 'X') return (mode & FILE_TYPE) === DIRECTORY || (mode & EXECUTE) !== 0 ? EXECUTE : 0
  return BITS[letter] ?? 0
}
