/** Makes text that a container wrote harmless for a terminal. Pure. */

/** A colour or style (ECMA-48, 8.3.117), another control sequence, or a single control character. */
const CONTROLS = /(\x1b\[[\d;:]*m)|(\x1b\[[0-?]*[ -/]*[@-~])|[\x00-\x08\x0a-\x1f\x7f-\x9f\u202a-\u202e\u2066-\u2069]/g
const RESET = '\x1b[0m'

/**
 * Keeps colours, and ends them with the line. Removes movements of the cursor, and shows all other control characters
 * as `\x1b`. Otherwise a line could hide or forge others, change the clipboard, or make the terminal type a response.
 */
export function toTerminalLine(line: string): string {
  const text = line
    .replace(/\r$/, '')
    .replace(CONTROLS, (found, colour?: string, other?: string) =>
      other ? '' : (colour ?? `\\x${found.charCodeAt(0).toString(16).padStart(2, '0')}`),
    )
  return text.includes('\x1b') ? `${text}${RESET}` : text
}

/** Returns a text of whole lines for this stream. Files and pipes get it unchanged. */
export function toOutputText(stream: { readonly isTTY?: boolean }, text: string): string {
  return stream.isTTY ? text.split('\n').map(toTerminalLine).join('\n') : text
}
