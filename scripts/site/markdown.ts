/** Reads links and headings of Markdown pages, as GitHub does. */
import { posix } from 'node:path'

/** Matches the target of a link or an image in the repository, in Markdown or HTML. */
export const LOCAL_TARGET = /(?<=\]\(|<(?:img|source) [^>]*\bsrc(?:set)?=")(?![a-z]+:)[^)"\s]+(?=[)"])/g

export interface Target {
  /** From the root of the repository. */
  readonly path: string
  readonly anchor: string | undefined
}

export function resolveTarget(page: string, target: string): Target {
  const [path = '', anchor] = target.split('#')
  return { path: path === '' ? page : posix.join(posix.dirname(page), path), anchor }
}

export function listTargets(page: string, text: string): readonly Target[] {
  return (text.match(LOCAL_TARGET) ?? []).map((target) => resolveTarget(page, target))
}

export function listHeadings(text: string): readonly string[] {
  const prose = text.replaceAll(/^```.*?^```/gms, '')
  return prose.match(/(?<=^#+ ).+/gm) ?? []
}

export function toAnchor(heading: string): string {
  return heading
    .toLowerCase()
    .replaceAll(/[^\p{L}\p{N} _-]/gu, '')
    .replaceAll(' ', '-')
}
