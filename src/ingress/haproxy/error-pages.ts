/**
 * The rules of the middleware `errors`. HAProxy cannot fetch a page for a response that a rule has generated. So a
 * middleware that refuses a request first offers its status to the error pages before it.
 */
import type { Middleware } from '../../shared/http-routes/index.ts'
import { fingerprint, isSet, word } from './syntax.ts'

type ErrorPage = Extract<Middleware, { kind: 'errorPage' }>

/** The status with which a middleware is about to refuse the request. The script reads it. */
const REFUSAL = 'txn.refusal'

/** Returns the rules that respond by `action` if the condition holds, unless an error page replaces that response. */
export function refuse(
  { pages }: { readonly pages: readonly string[] },
  status: number,
  action: string,
  condition: string,
): readonly string[] {
  if (pages.length === 0) return [`http-request ${action} if ${condition}`]
  return [`http-request set-var(${REFUSAL}) int(${status}) if ${condition}`, ...respondToRefusal([...pages, action])]
}

/** Returns the rules that try each action while a refusal is due. */
export const respondToRefusal = (actions: readonly string[]): readonly string[] =>
  actions.map((action) => `http-request ${action} if ${isSet(REFUSAL)}`)

/** Returns the action that responds with the page, if the status is one of the middleware's. */
export function pageAction({ statuses, service, path, rewrites }: ErrorPage, variable: string): string {
  const lists = [statuses, rewrites].map((ranges) => `,${ranges.map((range) => range.join('-')).join()}`)
  return `lua.error_page ${fingerprint(service)} ${word(path)} ${lists.join(' ')} ${variable}`
}

/** Returns the headers in which a login tells the application who the user is, in lower case. */
function identityHeaders(middleware: Middleware): readonly string[] {
  if (middleware.kind === 'forwardAuth') return middleware.responseHeaders
  return middleware.kind === 'basicAuth' ? [middleware.userHeader.toLowerCase()] : []
}

export function errorPage(
  middleware: ErrorPage,
  variable: string,
  later: readonly Middleware[],
): Record<'request' | 'response', readonly string[]> {
  const page = pageAction(middleware, variable)
  return {
    // The request is gone when the response arrives.
    request: [
      `http-request set-var(${variable}) req.hdrs`,
      // The page may come from the application, which trusts these headers. No login has replaced the visitor's yet.
      `http-request set-var-fmt(${variable}_hidden) ,${[...new Set(later.flatMap(identityHeaders))].join()}`,
      `http-request set-var-fmt(${variable}_url) %[req.hdr(x-forwarded-proto)]://%[req.fhdr(host)]%[pathq]`,
    ],
    response: [
      // Without a task, there is no response whose status could be tested.
      `http-request ${page} if { nbsrv eq 0 }`,
      ...middleware.statuses.map(([first, last]) => `http-response ${page} if { status ${first}:${last} }`),
    ],
  }
}
