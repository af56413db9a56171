/** Reads the commands of a page in docs/, so that the page and its test cannot differ. */
import { readFileSync } from 'node:fs'

/** Returns the indented code lines below each heading, in order. */
export function commandsOf(file: string): ReadonlyMap<string, readonly string[]> {
  const sections = new Map<string, string[]>()
  let current: string[] = []
  for (const line of readFileSync(file, 'utf8').split('\n')) {
    const heading = /^#+ (.+)/.exec(line)?.[1]
    if (heading !== undefined) sections.set(heading, (current = []))
    else if (line.startsWith('    ')) current.push(line.trim())
  }
  return new Map([...sections].filter(([, commands]) => commands.length > 0))
}
