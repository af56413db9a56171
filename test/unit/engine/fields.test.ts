import assert from 'node:assert/strict'
import { existsSync, readFileSync } from 'node:fs'
import { test } from 'node:test'
import { CONFIG_FIELDS, HOST_CONFIG_FIELDS, type FieldRule } from '../../../src/engine/create/fields.ts'

const SOURCE = readFileSync(new URL('../../../src/shared/api-types/containers.ts', import.meta.url), 'utf8')

/** Reads the names of an interface's own fields from its source, because types do not exist at run time. */
function fieldsOf(name: string): readonly string[] {
  const body = new RegExp(`export interface ${name}\\b[^{]*\\{([^]*?)\\n\\}`).exec(SOURCE)?.[1]
  assert.ok(body !== undefined, `${name} is not declared`)
  return [...body.matchAll(/^ {2}readonly (\w+)\??:/gm)].map(([, field]) => field!)
}

const SETS: readonly (readonly [string, readonly string[], Readonly<Record<string, FieldRule>>])[] = [
  ["a container's config", [...fieldsOf('ContainerConfig'), ...fieldsOf('ContainerCreateRequest')], CONFIG_FIELDS],
  ['a host configuration', [...fieldsOf('Resources'), ...fieldsOf('HostConfig')], HOST_CONFIG_FIELDS],
]

for (const [name, fields, rules] of SETS) {
  test(`every field of ${name} has a rule, and no rule is without a field`, () => {
    assert.deepEqual(Object.keys(rules).sort(), [...new Set(fields)].sort())
  })
  test(`every rule of ${name} names a test that exists`, () => {
    for (const [field, rule] of Object.entries(rules))
      assert.ok(existsSync(new URL(`../../../${rule.test}`, import.meta.url)), `${field}: ${rule.test}`)
  })
}
