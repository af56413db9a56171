/** Makes text that a container or a node wrote harmless for a terminal. Pure. */

/**
 * A control sequence (ECMA-48, 5.4), or a character that controls the terminal, or that hides or reorders text. Tabs
 * are layout, and emoji and some scripts need the two joiners.
 */
const CONTROLS = /(\x1b\[[0-?]*[ -/]*[@-~])|(?!\t|\u200c|\u200d)[\p{Cc}\p{Cf}\p{Zl}\p{Zp}]/gu
/** A colour or style (ECMA-48, 8.3.117). */
const COLOUR = /^\x1b\[[\d;:]*m$/
/** Moves the cursor, erases, or marks a frame (mode 2026). */
const DRAWING = /^(\r|\x1b\[([\d;]*[A-HJK]|\?2026[hl]))$/
const LINE = /[^\n]+/g
const RESET = '\x1b[0m'

function escapeLine(line: string, kept: readonly RegExp[]): string {
  return line.replace(CONTROLS, (found, sequence?: string) => {
    if (kept.some((pattern) => pattern.test(found))) return found
    return sequence ? '' : `\\x${(found.codePointAt(0) ?? 0).toString(16).padStart(2, '0')}`
  })
}

/** Keeps only colours and line ends. Removes other control sequences, and shows control characters as `\x1b`. */
export function escapeControls(text: string): string {
  const escapeBetweenFeeds = (part: string): string => part.replace(LINE, (line) => escapeLine(line, [COLOUR]))
  return text.split('\r\n').map(escapeBetweenFeeds).join('\r\n')
}

/** Works as `escapeControls`, but keeps what redraws the screen. */
export function escapeControlsExceptCursor(text: string): string {
  return text.replace(LINE, (line) => escapeLine(line, [COLOUR, DRAWING]))
}

/**
 * Keeps colours, and ends them with the line. Removes movements of the cursor, and shows all other control characters
 * as `\x1b`. Otherwise a line could hide or forge others, change the clipboard, or make the terminal type a response.
 */
export function toTerminalLine(line: string): string {
  const text = escapeLine(line.replace(/\r$/, ''), [COLOUR])
  return text.includes('\x1b') ? `${text}${RESET}` : text
}

/** Returns a text of whole lines for this stream. Files and pipes get it unchanged. */
export function toOutputText(stream: { readonly isTTY?: boolean }, text: string): string {
  return stream.isTTY ? text.split('\n').map(toTerminalLine).join('\n') : text
}
