/** The names and labels that a deployer may give to objects. */
import { OWNER_LABEL, ownerOf, STACK_LABEL } from '../base/stack-labels.ts'
import { grantsOf, refusal, stackOwning, type Deployer, type WholeStore } from './users.ts'

/** Returns the longest of the stacks that a name starts with, as in `shop_web`. */
export function findPrefix(stacks: Iterable<string>, name: string): string | undefined {
  const matching = [...stacks].filter((stack) => stack !== '' && name.startsWith(`${stack}_`))
  return matching.sort((a, b) => b.length - a.length)[0]
}

/**
 * Requires the stack's prefix. It proves nothing about an existing object. But it keeps a deployer from creating
 * `bank_default` before the stack `bank` does, and from taking a name in DNS or the start of an id.
 */
export function judgeName(deployer: Deployer, stack: string, field: string, name: string): void {
  const { user } = deployer
  if (!name.startsWith(`${stack}_`))
    throw refusal(user, field, `use the name ${name}`, { advice: `names in its stack start with ${stack}_` })
  // DNS ignores case.
  const isRival = (other: string): boolean =>
    other !== stack && other.length >= stack.length && name.toLowerCase().startsWith(`${other.toLowerCase()}_`)
  if (listStacks(deployer).some(isRival))
    throw refusal(user, field, `use the name ${name}`, { advice: 'another stack has names that start like this' })
}

/** One spec can have thousands of names. */
const stacksByCall = new WeakMap<Deployer, readonly string[]>()

function listStacks(deployer: Deployer): readonly string[] {
  const stacks = stacksByCall.get(deployer) ?? listKnownStacks(deployer.facts)
  stacksByCall.set(deployer, stacks)
  return stacks
}

/** Includes stacks without services. They are being prepared, or may be deployed again. */
export function listKnownStacks(facts: WholeStore): readonly string[] {
  const objects = (['service', 'network', 'secret', 'config'] as const).flatMap((kind) => [...facts.list(kind)])
  return [
    ...new Set([
      ...objects.map(stackOwning),
      ...[...facts.list('volume')].map(({ labels }) => ownerOf(labels)),
      ...[...facts.list('release')].map(({ stack }) => stack),
      ...[...facts.list('stackVariables'), ...facts.list('gitSource')].map(({ id }) => id),
      ...[...facts.list('user')].flatMap((each) => grantsOf(each, 'Stacks')),
    ]),
  ]
}

/** The cluster acts on labels with these prefixes, or will do so one day. */
const RESERVED_LABEL = /^\s*(essaim|com\.docker)\./i
const HARMLESS_LABELS = ['com.docker.stack.image', 'essaim.stack.file']

/** @param allowed the reserved labels that a deployer may set on this kind of object */
export function judgeLabels(
  { user }: Deployer,
  stack: string,
  field: string,
  labels: Readonly<Record<string, string>>,
  allowed?: RegExp,
): void {
  for (const [key, value] of Object.entries(labels)) {
    if (key === STACK_LABEL || key === OWNER_LABEL) {
      if (value !== stack) throw refusal(user, field, `set the label ${key} to another stack than ${stack}`)
    } else if (RESERVED_LABEL.test(key) && !HARMLESS_LABELS.includes(key) && allowed?.test(key) !== true)
      throw refusal(user, field, `set the label ${key}`)
  }
}
