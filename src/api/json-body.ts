/** Parses the JSON body of a request. Errors have the words of dockerd, which name the character that is wrong. */
import { invalidArgument, messageOf } from '../shared/base/errors.ts'

const parseMediaType = (contentType = ''): string | undefined => contentType.split(';', 1)[0]?.trim().toLowerCase()

export const isJson = (contentType: string | undefined): boolean => parseMediaType(contentType) === 'application/json'

/**
 * Refuses bodies with another content type. Web pages can send other types to any server without a preflight request.
 * Source: moby, api/server/httputils.
 *
 * @throws invalid-argument `content-type`
 */
function requireJson(contentType: string): void {
  if (isJson(contentType)) return
  throw invalidArgument(
    'content-type',
    parseMediaType(contentType) === ''
      ? `malformed Content-Type header (${contentType}): mime: no media type`
      : `unsupported Content-Type header (${contentType}): must be 'application/json'`,
  )
}

/**
 * Returns undefined for an empty body.
 *
 * @throws invalid-argument `content-type`, `malformed-json`
 */
export function parseJsonBody(text: string, contentType = ''): unknown {
  if (text === '') return undefined
  requireJson(contentType)
  try {
    return JSON.parse(text)
  } catch (error) {
    throw invalidArgument('malformed-json', `invalid JSON: ${describeProblem(text, messageOf(error))}`)
  }
}

/** Maps the start of V8's messages to the words of Go's parser. */
const PLACES: readonly (readonly [v8: RegExp, go: string])[] = [
  [/^Expected (double-quoted )?property name/, 'looking for beginning of object key string'],
  [/^Expected ':'/, 'after object key'],
  [/^Expected ',' or '}'/, 'after object key:value pair'],
  [/^Expected ',' or ']'/, 'after array element'],
  [/^Unexpected non-whitespace/, 'as unexpected content after JSON'],
]

/** Describes a syntax error in Go's words. Rare errors keep V8's message. */
function describeProblem(text: string, message: string): string {
  // With this error, V8 quotes a part of the body, which may be a secret.
  const token = /^Unexpected token '(.)'/su.exec(message)?.[1]
  if (token !== undefined) return `invalid character '${token}' looking for beginning of value`
  const position = Number(/at position (\d+)/.exec(message)?.[1])
  const character = text[position]
  const place = PLACES.find(([start]) => start.test(message))?.[1]
  return character && place ? `invalid character '${character}' ${place}, at position ${position}` : message
}
