/** Turns the YAML library's errors, which use the terms of the grammar, into the line to edit and the edit. */
import type { ErrorCode, LineCounter, YAMLError } from 'yaml'

export const NO_BREAK_SPACE_PROBLEM = 'this line has a no-break space, as from a web page; replace it with a plain one'

const PROBLEMS: Partial<Record<ErrorCode, string>> = {
  BAD_ALIAS: 'a value that starts with * needs quotes',
  // The library's message quotes a part of the value, which may be a password.
  BAD_DQ_ESCAPE: 'a backslash in double quotes starts an escape; use single quotes, or write \\\\',
  BAD_SCALAR_START: 'a value that starts with this character needs quotes',
  BLOCK_AS_IMPLICIT_KEY: 'a value that contains ": " needs quotes',
  MULTILINE_IMPLICIT_KEY: 'a key needs a colon and a space after it',
  RESOURCE_EXHAUSTION: 'values are nested too deeply',
  TAB_AS_INDENT: 'this line is indented with a tab; use spaces',
}

const UNCLOSED = /^(Missing closing|Flow \w+ in block collection)/
const ENDS_KEY = /:(\s|$)/

/** Returns `line: problem`. */
export function explainSyntaxError(
  { code, message, pos: [offset] }: YAMLError,
  text: string,
  lines: LineCounter,
): string {
  const lineAt = (position: number): number => lines.linePos(position).line
  const line = lineAt(offset)
  const lineEnd = lines.lineStarts[line] ?? text.length
  const written = text.slice(lines.lineStarts[line - 1], lineEnd)
  if (written.includes('\u00A0')) return `${line}: ${NO_BREAK_SPACE_PROBLEM}`
  if (written.startsWith('<<<<<<< ')) return `${line}: a merge conflict of git starts here; resolve it`

  // Unlike Compose's library, ours ends a quoted text or a list in brackets at a line that is not indented further than
  // its key. It reports the end of the line before.
  const next = offset + text.slice(offset).search(/\S/)
  if (next >= offset && UNCLOSED.test(message)) {
    const what = code === 'MISSING_CHAR' ? 'quote' : 'bracket'
    const advice = 'close it, or if the value continues here, indent this line further than its key'
    return `${lineAt(next)}: a ${what} before this line is not closed; ${advice}`
  }

  // A key that is indented too far continues the value before it, where the library reports the error.
  if (code === 'BLOCK_AS_IMPLICIT_KEY' && !ENDS_KEY.test(text.slice(offset, lineEnd))) {
    const colon = text.slice(lineEnd).search(ENDS_KEY)
    const advice = 'indent it like the key before, or put quotes around a value that contains ": "'
    if (colon >= 0) return `${lineAt(lineEnd + colon)}: this line continues the value of line ${line}; ${advice}`
  }
  if (code === 'MISSING_CHAR' && text.startsWith('${', offset - 1))
    return `${line}: in brackets, a value with \${…} needs quotes`
  return `${line}: ${PROBLEMS[code] ?? message}`
}
