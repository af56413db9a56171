/** Takes the place of `node:test` in test files, and leaves out the tests that cannot notice a mutant. */
import { test as register } from 'node:test'

export { after, afterEach, before, beforeEach, describe, mock } from 'node:test'

export const selection = { includes: (_name: string): boolean => true }

export function test(...args: Parameters<typeof register>): Promise<void> {
  return selection.includes(String(args[0])) ? register(...args) : Promise.resolve()
}

export const it = test
