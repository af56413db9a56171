/**
 * Creates namespaces in a short-lived process, because one with several threads cannot create or enter a user
 * namespace.
 */
import { closeSync, writeSync } from 'node:fs'
import { Socket } from 'node:net'
import { killQuietly, reapWhenEnded } from '../container/children.ts'
import { makePipe, spawnProcess } from '../container/libc.ts'

const READY = 'ready\n'
/** The programs need milliseconds, unless the disk that they are read from hangs. */
const TIMEOUT_MS = 60_000

export interface Holder extends Disposable {
  /** Its directory in /proc. */
  readonly directory: string
}

/**
 * Starts a process in new namespaces. It ends when it is disposed of, or with this process.
 *
 * @param kind names the namespace in errors
 * @param command creates the namespaces, and executes its further arguments without a fork
 * @throws the system's error, or one with the command's message
 */
export async function startHolder(kind: 'user' | 'network', command: readonly string[]): Promise<Holder> {
  using held = new DisposableStack()
  using childEnds = new DisposableStack()
  const input = makePipe()
  held.adopt(input.writeEnd, closeSync)
  childEnds.adopt(input.readEnd, closeSync)
  const output = makePipe()
  childEnds.adopt(output.writeEnd, closeSync)
  const reader = new Socket({ fd: output.readEnd, readable: true, writable: false })
  held.defer(() => reader.destroy())
  // `cat` repeats this once the namespaces exist, and then waits for the end of its input.
  writeSync(input.writeEnd, READY)
  const [path = '', ...args] = command
  const pid = await spawnProcess({
    path,
    args: [...args, 'cat'],
    env: [`PATH=${process.env['PATH'] ?? '/usr/bin:/bin'}`],
    cwd: '/',
    descriptors: [
      [input.readEnd, 0],
      [output.writeEnd, 1],
      [output.writeEnd, 2],
    ],
  })
  childEnds.dispose()
  // Until it is reaped, no other process can get its pid.
  held.adopt(pid, reapWhenEnded)
  held.adopt(pid, killQuietly)
  const text = await readUntilReady(reader)
  if (!text.endsWith(READY)) throw new Error(`cannot create a ${kind} namespace: ${text.trim() || 'no response'}`)
  const kept = held.move()
  return { directory: `/proc/${pid}`, [Symbol.dispose]: () => kept.dispose() }
}

/** Resolves with the output so far when the holder is ready, has ended, or is too slow. */
function readUntilReady(reader: Socket): Promise<string> {
  return new Promise((resolve, reject) => {
    let text = ''
    const finish = (): void => resolve(text)
    reader.setTimeout(TIMEOUT_MS, finish).on('close', finish).on('error', reject)
    reader.on('data', (chunk: Buffer) => {
      text += chunk.toString()
      if (text.endsWith(READY)) finish()
    })
  })
}
