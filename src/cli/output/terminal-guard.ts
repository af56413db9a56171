/**
 * Keeps the control characters in replies away from the terminal. Almost every message can quote a node, so the
 * streams escape all strings. Buffers pass unchanged: they carry the output of `exec`, `attach`, `run` and `logs`.
 */
import { escapeControls, escapeControlsExceptCursor } from './terminal-text.ts'

type Write = (data: unknown, ...rest: unknown[]) => boolean

const originalWrites = new WeakMap<NodeJS.WriteStream, Write>()

function withFilter(write: Write, filter: (text: string) => string): Write {
  return (data, ...rest) => write(typeof data === 'string' ? filter(data) : data, ...rest)
}

/** Makes a terminal's stream escape what is written to it. Leaves files and pipes alone. */
export function guardTerminal(stream: NodeJS.WriteStream): void {
  if (!stream.isTTY) return
  const write = stream.write.bind(stream) as Write
  originalWrites.set(stream, write)
  stream.write = withFilter(write, escapeControls)
}

/** Returns a view of the stream that can also move the cursor and erase, for output that is redrawn. */
export function withCursor(stream: NodeJS.WriteStream): NodeJS.WriteStream {
  const original = originalWrites.get(stream)
  if (original === undefined) return stream
  const write = withFilter(original, escapeControlsExceptCursor)
  return new Proxy(stream, { get: (target, key): unknown => (key === 'write' ? write : Reflect.get(target, key)) })
}
