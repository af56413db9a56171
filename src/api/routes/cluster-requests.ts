/** Functions that the routes for cluster objects share. */
import type { ListRequest } from '../../../proto/gen/control.ts'
import { invalidArgument } from '../../shared/base/errors.ts'
import type { RouteContext } from '../route.ts'

export function listRequest(filters: ReadonlyMap<string, readonly string[]>): ListRequest {
  return { filters: Object.fromEntries([...filters].map(([key, values]) => [key, { values }])) }
}

/**
 * Returns the parameter `version` of an update: the version of the object that the client has read.
 *
 * @throws invalid-argument `bad-version` if it is not a number
 */
export function parseVersion(ctx: RouteContext, kind: string): number {
  const text = ctx.query.text('version') ?? ''
  if (!/^\d+$/.test(text)) {
    throw invalidArgument('bad-version', `invalid ${kind} version '${text}': a number is expected`, {
      facts: { field: 'version' },
    })
  }
  return Number(text)
}

/** @throws invalid-argument `no-body` */
export async function requiredBody(ctx: RouteContext): Promise<unknown> {
  const body = await ctx.body()
  if (body === undefined || body === null)
    throw invalidArgument('no-body', 'invalid JSON: got EOF while reading request body')
  return body
}
