/**
 * The ways in which applications read a request.
 *
 * Path and query reach the application as the client has sent them, because signed URLs depend on that. Routers see a
 * decoded copy. Applications disagree about the rest: nginx merges slashes and decodes `%2F`, Tomcat drops `;x`,
 * Express ignores case and decodes nothing, and `new URL()` takes the start of `//x/admin` for a host. So an unusual
 * request is matched once for each reading (matching.ts), and refused if the routes differ.
 *
 * No pattern here repeats a group: a long path would exhaust PCRE's stack, which HAProxy takes for "no match".
 */
import { KEPT_ESCAPES } from '../../shared/http-routes/index.ts'
import { BUFFER_BYTES } from './script.ts'
import { matches, word } from './syntax.ts'

export interface PathReading {
  /** The variable with the path. A request without it is not read this way. */
  readonly path: string
  /** The variable for the route. */
  readonly result: string
  /** Whether case is ignored, and the paths in rules pass through `loosen`. */
  readonly isLoose: boolean
}

export const DECODED: PathReading = { path: 'txn.path', result: 'txn.route', isLoose: false }
export const LOOSE: PathReading = { path: 'txn.loose', result: 'txn.loose_route', isLoose: true }
/** The loose reading of what follows `//x`, or of a path in which `%61` is not decoded. Few requests have either. */
export const RARE: PathReading = { path: 'txn.rare', result: 'txn.rare_route', isLoose: true }

export const REFUSE = 'http-request deny deny_status 400'

const SLASH = String.raw`%2F|\x5C`
const ANY_SLASH = `(/|${SLASH})`

/** Patterns and their replacements. They mean the same to PCRE and to JavaScript. */
const LOOSENING = [
  [';[^/]*', ''],
  [SLASH, '/'],
  ['/[.](?=/|$)', '/'],
  ['//+', '/'],
] as const

export const loosen = (path: string): string =>
  LOOSENING.reduce((text, [pattern, replacement]) => text.replaceAll(new RegExp(pattern, 'gi'), replacement), path)

const LOOSEN = LOOSENING.map(([pattern, replacement]) => `regsub("${pattern}",${replacement},gi)`).join()
const DECODE = [...KEPT_ESCAPES.map((escape) => `regsub(${escape},%25${escape.slice(1)},gi)`), 'url_dec'].join()
/**
 * A path with escapes grows by up to two thirds while it is decoded. If it outgrew the buffer, it would stay undecoded.
 */
const ESCAPED_PATH_LIMIT = BUFFER_BYTES / 2
const PATH = `var(${DECODED.path})`

const HOST = String.raw`([\w.-]*|\[[\w:.]*\])(:\d*)?`
const IS_ORIGIN_FORM = '{ url -m beg / }'
const IS_ASTERISK_FORM = 'METH_OPTIONS { url -m str * }'
const IS_ABSOLUTE_FORM = `${matches('url', 'reg', `(?i)^https?://(?!/)${HOST}(/|$)`)} { req.fhdr(host) -m len gt 0 }`

/**
 * Rules for every request: they check its host and the form of its target (RFC 9112, section 3.2), and decode its path.
 */
export const READ_TARGET = [
  // For `private.example.org:@open.example.org`, routers would see the private host, and a login service the open one.
  `${REFUSE} if { req.fhdr(host) -m found } !${matches('req.fhdr(host)', 'reg', `^${HOST}$`)}`,
  // For `http://example.org?@example.org/public`, HAProxy would see the path `/public`, and applications `/`.
  `${REFUSE} unless ${IS_ORIGIN_FORM} || ${IS_ABSOLUTE_FORM} || ${IS_ASTERISK_FORM}`,
  `http-request set-uri /%[pathq,regsub(^/,)] if !${IS_ORIGIN_FORM} { fc_http_major eq 1 } ${IS_ABSOLUTE_FORM}`,
  `${REFUSE} if { path -m sub % } { path -m len gt ${ESCAPED_PATH_LIMIT} }`,
  `http-request set-var(${DECODED.path}) path`,
  `http-request set-var(${DECODED.path}) path,${DECODE} if { path -m sub % }`,
]

/** True for a path that every application reads alike. */
export const IS_PLAIN_PATH = `!${matches('path', 'reg', String.raw`[%;#\x5CA-Z]|/[/.]`)}`

/** Refuses a path with the segment `..`. It could leave a router's prefix, or the one that a middleware adds. */
const refuseDotDot = (sample: string): string =>
  `${REFUSE} if ${matches(sample, 'reg', `(?i)${ANY_SLASH}[.][.](${ANY_SLASH}|;|$)`)}`

/** True for a path that `loosen` changes. */
export const IS_ODD_PATH = matches(PATH, 'reg', `(?i);|${SLASH}|//|/[.](/|$)`)

/** The start of an escape for a visible ASCII character. Clients need not escape most of them. */
const ASCII_ESCAPE = '%(?=2[1-9A-Fa-f]|[3-7])'
const HAS_ASCII_ESCAPE = matches('path', 'reg', ASCII_ESCAPE)

/** Rules that refuse a path with more readings than ours, and set the variables of the loose readings. */
export const READ_LOOSELY = [
  `${REFUSE} if ${matches('path', 'reg', String.raw`[#\x5C]|%00|%(?![[:xdigit:]]{2})`)}`,
  refuseDotDot(PATH),
  // The result would depend on whether the application first decodes the slash, or first drops the parameter.
  `${REFUSE} if ${matches(PATH, 'reg', `(?i);[^/;]*(${SLASH})`)}`,
  `${REFUSE} if { path -m beg // } ${HAS_ASCII_ESCAPE}`,
  `http-request set-var(${LOOSE.path}) ${word(`${PATH},${LOOSEN}`)}`,
  `http-request set-var(${RARE.path}) ${word(`path,regsub("${ASCII_ESCAPE}",%25,g),url_dec,${LOOSEN}`)} if ${HAS_ASCII_ESCAPE}`,
  `http-request set-var(${RARE.path}) ${word(`${PATH},regsub("^//+[^/]*/?",/),${LOOSEN}`)} if { path -m beg // }`,
]

/**
 * Rules for a middleware that matches paths. They set `NORMAL_PATH` to the current path without needless escapes,
 * repeated slashes and `/./`. Unlike the decoded path, it can be sent on.
 */
export const NORMALISE = [
  'http-request set-var(txn.normal) path',
  'http-request set-var(txn.normal) path,lua.normalise if { path -m sub % // /. }',
]
export const NORMAL_PATH = 'var(txn.normal)'

/** A rule for after a rewrite. Replacing `^/x(.*)` by `/public/$1` would turn `/x../admin` into `/public/../admin`. */
export const REFUSE_DOT_DOT = refuseDotDot('path,url_dec')
