/** Asks the user: for a confirmation, a name or a password. */
import { createInterface, promises } from 'node:readline'
import { Writable } from 'node:stream'
import type { Cli } from './command.ts'
import { contextInUse, DEFAULT_CONTEXT } from './context/store.ts'
import { withCursor } from './output/terminal-guard.ts'
import { escapeControls } from './output/terminal-text.ts'

/** Returns the context and its address: `prod (tcp://192.0.2.11:2376)`. */
export function describeCluster(cli: Cli): string {
  const context = contextInUse(cli.configDir, cli.env, cli.context)
  const { url } = cli.client().endpoint
  return context === DEFAULT_CONTEXT ? url : `${context} (${url})`
}

/** Asks a question on standard output. Returns true only for `y`. The end of the input and Ctrl-C mean no. */
export async function confirmed(cli: Cli, question: string): Promise<boolean> {
  const { stdin, stdout, signal } = cli
  // A person may have another cluster in mind. Scripts get the same text as from docker.
  if (stdin.isTTY) stdout.write(`Cluster: ${describeCluster(cli)}\n`)
  stdout.write(`${question} [y/N] `)
  const lines = createInterface({ input: stdin, signal })
  try {
    for await (const line of lines) return line.trim().toLowerCase() === 'y'
    return false
  } finally {
    lines.close()
    // An open pipe would keep the process alive. A terminal does not, and may get another question.
    if (!stdin.isTTY) stdin.destroy()
  }
}

/** Asks on a terminal. */
export async function ask({ stdin, stdout }: Cli, question: string, hidden: boolean): Promise<string> {
  if (hidden) stdout.write(question)
  // readline echoes the input to its output stream. Discarding that output hides the password.
  const nowhere = new Writable({ write: (_chunk, _encoding, done) => done() })
  const reader = promises.createInterface({
    input: stdin,
    output: hidden ? nowhere : withCursor(stdout),
    terminal: true,
  })
  try {
    // readline erases the line whenever it redraws, so it has to write the question itself.
    return await reader.question(escapeControls(question))
  } finally {
    reader.close()
    if (hidden) stdout.write('\n')
  }
}
