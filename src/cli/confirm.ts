/** Asks for confirmation before objects are removed. */
import { createInterface } from 'node:readline'
import type { Cli } from './command.ts'

/** Asks a question on standard output. Returns true only for `y`. The end of the input means no. */
export async function confirmed({ stdin, stdout }: Cli, question: string): Promise<boolean> {
  stdout.write(`${question} [y/N] `)
  const lines = createInterface({ input: stdin })
  try {
    for await (const line of lines) return line.trim().toLowerCase() === 'y'
    return false
  } finally {
    lines.close()
    // An open pipe would keep the process alive. A terminal does not, and may get another question.
    if (!stdin.isTTY) stdin.destroy()
  }
}
