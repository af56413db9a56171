/** The templates of `--format`: Go templates, with the functions that Docker's client adds. */
import { formatText, type TemplateFunction } from '../../shared/syntax/template/functions.ts'
import { createTemplate, type Template, type TemplateOptions } from '../../shared/syntax/template/index.ts'

/** Formats a value as JSON. Like Go's encoding/json, escapes the characters that are special in HTML. */
export function formatJson(value: unknown): string {
  return JSON.stringify(value ?? null).replace(
    /[<>&\u2028\u2029]/g,
    (char) => `\\u${char.charCodeAt(0).toString(16).padStart(4, '0')}`,
  )
}

const DOCKER_FUNCTIONS: Readonly<Record<string, TemplateFunction>> = {
  json: formatJson,
  join: (list, separator) =>
    Array.isArray(list) ? list.map(formatText).join(formatText(separator)) : formatText(list),
  split: (text, separator) => formatText(text).split(formatText(separator)),
  lower: (text) => formatText(text).toLowerCase(),
  upper: (text) => formatText(text).toUpperCase(),
  title: (text) => formatText(text).replace(/(^|\s)\S/g, (char) => char.toUpperCase()),
  pad: (text, before, after) => ' '.repeat(Number(before)) + formatText(text) + ' '.repeat(Number(after)),
  truncate: (text, length) => formatText(text).slice(0, Number(length)),
  // Only returns the text. The list's formatter prints the table's header.
  table: (text) => formatText(text),
}

/** Fields are found by their JSON name, regardless of case. @throws invalid-argument `template` */
export function compileTemplate(source: string, options: Pick<TemplateOptions, 'strict'> = {}): Template {
  return createTemplate(source, { ...options, functions: DOCKER_FUNCTIONS, ignoresCase: true })
}
