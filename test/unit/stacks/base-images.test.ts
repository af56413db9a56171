/** Which version of its base image a build gets. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { BuildStep } from '../../../proto/gen/builds.ts'
import { failedPrecondition } from '../../../src/shared/base/errors.ts'
import { untilAborted } from '../../../src/shared/base/lifecycle.ts'
import { chooseBase } from '../../../src/stacks/images/bases.ts'
import type { ImageNames } from '../../../src/stacks/images/contract.ts'
import { SimClock } from '../../sim/clock.ts'

interface Case {
  readonly name?: string
  readonly build?: Parameters<typeof BuildStep.fromPartial>[0]
  readonly names?: Partial<ImageNames>
  /** The origin of the nodes' copies of the earlier version. */
  readonly wasPulled?: boolean
}

const down: Partial<ImageNames> = { findInRegistry: () => Promise.reject(failedPrecondition('no-base-image', 'down')) }
const silent: Partial<ImageNames> = {
  findInRegistry: (_deployer, _name, _login, signal) => untilAborted(new Promise(() => undefined), signal),
}
const onManager = (isPulled: boolean): Partial<ImageNames> => ({
  findOnManagers: async () => ({ reference: 'node:24@manager', isPulled }),
})

/** The last build had the version `old`, and the registry has `new`. */
async function choose({ name = 'node:24', build, names, wasPulled = true }: Case): Promise<string> {
  const clock = new SimClock()
  const parts: Parameters<typeof chooseBase>[0] = {
    clock,
    names: {
      findOnManagers: async () => undefined,
      findInRegistry: async () => `${name}@new`,
      mayReuse: async () => true,
      ...names,
    },
    peers: { askAll: async () => [{ reply: { image: { isPulled: wasPulled } } }] as never },
  }
  const step = BuildStep.fromPartial({ knownBases: { [name]: `${name}@old` }, ...build })
  const result = chooseBase(parts, { ...step, signal: new AbortController().signal }, name, '').then(
    ({ reference, warning }) => reference.replace(/.*@/, '') + (warning ? ', with a warning' : ''),
    () => 'an error',
  )
  await clock.run(60_000)
  return result
}

const CASES: readonly (readonly [string, Case, string])[] = [
  ['takes the current base image', {}, 'new'],
  ['keeps the image of a known database', { name: 'postgres:17' }, 'old'],
  ['keeps any base image of a service that runs a database', { build: { isDatabase: true } }, 'old'],
  ['updates a database with pull', { name: 'postgres:17', build: { spec: { pull: true } } }, 'new'],
  ['keeps its base image if the registry fails', { names: down }, 'old, with a warning'],
  ['does not wait long for a silent registry', { names: silent }, 'old, with a warning'],
  ['with pull needs the registry', { names: down, build: { spec: { pull: true } } }, 'an error'],
  [
    'never falls back to an image that its user may no longer read',
    { names: { ...down, mayReuse: async () => false } },
    'an error',
  ],
  ['takes an image that was loaded on a manager', { names: onManager(false) }, 'manager'],
  ["does not take a registry's image in place of one that a lost manager had loaded", { wasPulled: false }, 'old'],
  ["prefers the registry to a manager's pulled copy", { names: onManager(true) }, 'new'],
  ['keeps the version of its first attempt', { build: { chosenBases: { 'node:24': 'node:24@first' } } }, 'first'],
]

for (const [name, given, expected] of CASES)
  test(`a build ${name}`, async () => assert.equal(await choose(given), expected))
