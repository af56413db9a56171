/** Decides which remarks about a Compose file are news. A user who reads them in every release stops reading. */
import type { ReleaseSource } from '../api-types/releases.ts'
import type { ComposeFile } from './load.ts'
import { locate } from './places.ts'

/**
 * Returns true if the files of an earlier release have the lines of this place too. Lines that the project now has
 * more often count as new, because they may have been copied to another service.
 *
 * @param place such as `services.web.cpu_shares`
 */
export function wasWrittenBefore(file: ComposeFile, place: string, earlier: readonly ReleaseSource[]): boolean {
  if (earlier.length === 0) return false
  const [, name, line] = /^(.*):(\d+)$/.exec(locate(file, place)) ?? []
  const texts = new Map(file.origins.map(({ document }) => [document.file, document.text]))
  const block = readBlock(texts.get(name ?? '') ?? '', Number(line))
  const count = (all: readonly string[]): number => `\n${all.join('\n\n')}\n`.split(`\n${block}\n`).length - 1
  const now = count([...texts.values()])
  return now > 0 && now <= count(earlier.map(({ Text }) => Text))
}

/** Returns a line, counted from 1, with the lines that are indented below it. */
function readBlock(text: string, line: number): string {
  const [first = '', ...rest] = text.split('\n').slice(line - 1)
  const measureIndent = (each: string): number => each.search(/\S|$/)
  const end = rest.findIndex((each) => each.trim() !== '' && measureIndent(each) <= measureIndent(first))
  return [first, ...(end < 0 ? rest : rest.slice(0, end))].join('\n').replace(/\n+$/, '')
}
