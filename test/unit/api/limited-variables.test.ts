/** A deployer's variables must not choose the files that an admin's client sends. See docs/design/access.md. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { toReleaseRequest, type ReleaseRouteDeps } from '../../../src/api/routes/stacks/releases.ts'
import type { ReleaseCaller } from '../../../src/api/routes/stacks/tag-lookups.ts'
import type { SentRelease } from '../../../src/shared/api-types/releases.ts'

/** Returns the code of the refusal. A later check refuses the empty spec, as `mismatched-runtime`. */
function findRefusal(delegated: boolean, more: SentRelease): Promise<unknown> {
  const deps = { control: { getStackAccount: () => Promise.resolve({ delegated }) } } as unknown as ReleaseRouteDeps
  const admin = { signal: new AbortController().signal } as ReleaseCaller
  const sent = { Services: [{ Spec: {} }], Variables: { Sources: { Stack: { DIR: 'a' } }, Fixed: [] }, ...more }
  return toReleaseRequest(admin, deps, 'shop', sent as SentRelease).catch((error: unknown) => codeOf(error))
}

const codeOf = (error: unknown): unknown => (error as { readonly code?: unknown }).code

test("an admin's release with stored variables is refused if the stack is delegated, unless it has limited them", async () => {
  assert.equal(await findRefusal(true, {}), 'client-too-old')
  assert.equal(await findRefusal(true, { LimitsVariables: true }), 'mismatched-runtime')
  assert.equal(await findRefusal(false, {}), 'mismatched-runtime')
})
