/**
 * What `deploy.ts`, `diff.ts` and their parts need from outside. The dashboard runs them in the browser, so they must not
 * import Node.js.
 */
import { STACK_LABEL } from '../../base/stack-labels.ts'

type Filters = Readonly<Record<string, readonly string[]>>

export interface StackRequest {
  readonly query?: Readonly<Record<string, string | number | boolean | undefined | Filters>>
  readonly body?: unknown
  readonly headers?: Readonly<Record<string, string>>
}

export interface StackSession {
  /** Calls the Engine API. @throws EssaimError with the class of the answer's status */
  json<T = unknown>(method: 'GET' | 'POST' | 'DELETE', path: string, request?: StackRequest): Promise<T>
  /** Tells the user about a step, in one line. */
  say(line: string): void
  warn(line: string): void
  /** Rejects when the user has cancelled. */
  sleep(ms: number): Promise<void>
}

/** Lists the objects of a stack. @param path such as `/services` */
export function listOfStack<T>(session: StackSession, path: string, namespace: string): Promise<T[]> {
  return session.json('GET', path, { query: { filters: { label: [`${STACK_LABEL}=${namespace}`] } } })
}
