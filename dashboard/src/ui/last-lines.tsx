/** Shows the end of a log. The text is hostile, and only ever becomes a text node. */

const COLOURS = new RegExp(`${String.fromCharCode(0x1b)}\\[[\\d;:]*m`, 'g')

export function LastLines({ label, lines }: { readonly label: string; readonly lines: readonly string[] }) {
  return (
    <div class="last-lines" role="group" aria-label={label} tabIndex={0}>
      <pre>{lines.join('\n').replace(COLOURS, '')}</pre>
    </div>
  )
}
