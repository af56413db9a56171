/** Connects xterm.js with a shell in a container. It is large, so it is loaded only for a shell. */
import { FitAddon } from '@xterm/addon-fit'
import { Terminal } from '@xterm/xterm'
import '@xterm/xterm/css/xterm.css'
import { api } from '../../api.ts'
import { onThemeChange, readToken } from '../../app/theme.ts'

const SHELL = ['sh', '-c', 'command -v bash >/dev/null && exec bash; exec sh']
/** Output beyond this much that waits to be drawn is dropped, so that a flood cannot freeze the page. */
const MAX_UNDRAWN_BYTES = 4 * 2 ** 20

function readColours() {
  const background = readToken('--sunken')
  const foreground = readToken('--ink')
  return { background, foreground, cursor: foreground, selectionBackground: readToken('--line-strong') }
}

function openTerminal(element: HTMLElement, signal: AbortSignal): Terminal {
  const terminal = new Terminal({
    fontFamily: readToken('--mono'),
    fontSize: 13,
    minimumContrastRatio: 4.5,
    screenReaderMode: true,
    // The container writes the links, so they must not open anything.
    linkHandler: { activate: () => undefined },
    theme: readColours(),
  })
  const fit = new FitAddon()
  terminal.loadAddon(fit)
  terminal.attachCustomKeyEventHandler(({ key, shiftKey }) => !(key === 'Tab' && shiftKey))
  terminal.open(element)
  fit.fit()
  const observer = new ResizeObserver(() => fit.fit())
  observer.observe(element)
  const unsubscribe = onThemeChange(() => (terminal.options.theme = readColours()))
  signal.addEventListener('abort', () => {
    unsubscribe()
    observer.disconnect()
    terminal.dispose()
  })
  return terminal
}

/** Resolves when the shell has ended. The signal stops it. @throws ApiError if it cannot be created */
export async function runShell(element: HTMLElement, containerId: string, signal: AbortSignal): Promise<void> {
  signal.throwIfAborted()
  const terminal = openTerminal(element, signal)
  const streams = { AttachStdin: true, AttachStdout: true, AttachStderr: true, Tty: true }
  const body = { ...streams, Cmd: SHELL, Env: ['TERM=xterm-256color'], ConsoleSize: [terminal.rows, terminal.cols] }
  const { Id } = await api.call('POST /containers/{id}/exec', { params: { id: containerId }, body, signal })
  const socket = api.startShell(Id)
  signal.addEventListener('abort', () => socket.close())
  let undrawnBytes = 0
  socket.onmessage = ({ data }: MessageEvent<ArrayBuffer>) => {
    if (undrawnBytes > MAX_UNDRAWN_BYTES) return
    undrawnBytes += data.byteLength
    terminal.write(new Uint8Array(data), () => (undrawnBytes -= data.byteLength))
  }
  socket.onopen = () => {
    terminal.onData((text) => socket.send(new TextEncoder().encode(text)))
    terminal.onResize(({ rows: h, cols: w }) => {
      // It fails only after the shell has ended.
      api.call('POST /exec/{id}/resize', { params: { id: Id }, query: { h, w } }).catch(() => undefined)
    })
    terminal.focus()
  }
  await new Promise((resolve, reject) => {
    socket.onclose = resolve
    socket.onerror = () => reject(new Error('the connection to the shell has failed. Does the image have "sh"?'))
  })
}
