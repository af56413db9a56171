/**
 * Builds a copy of the product that throws a TypeError at chosen places, while a test has switched them on. One build
 * and one cluster then serve many cases, and the real code needs no hooks.
 *
 *     using errors = InjectedErrors.build({
 *       plan: { file: 'src/manager/planner.ts', after: 'function plan(service: Service): Plan {', object: 'service.id' },
 *     })
 *     await using cluster = await TestCluster.start({ name: 'e2a', hosts: ['m1'], product: errors.product })
 *     {
 *       using _ = errors.inject('plan', { object: serviceId })
 *       // `plan` throws for this service until the block ends.
 *     }
 *
 * The cluster accepts the faults of these errors. Any other fault still fails the test (logged-faults.ts).
 */
import { chmodSync, mkdtempSync, renameSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { buildEdited, importEdited, type SourceEdit } from './edited-source.ts'
import { INJECTED_ERROR } from './logged-faults.ts'

export interface InjectionPoint {
  /** Relative to the checkout. */
  readonly file: string
  /** Source text after whose first occurrence a statement may stand, such as the first line of a function. */
  readonly after: string | RegExp
  /** An expression that is valid there. It gives the id or name of the object that is worked on, or a list of them. */
  readonly object?: string
}

export interface InjectionScope {
  /** A value of `InjectionPoint.object`. Default: all objects. */
  readonly object?: string
  /** The hostname of a node, such as `m1`. Default: all nodes. */
  readonly host?: string
}

export class InjectedErrors<Name extends string> implements Disposable {
  /** For `TestClusterOptions.product`. */
  readonly product: string
  readonly #directory = mkdtempSync('/var/tmp/essaim-injected-')

  private constructor() {
    this.product = join(this.#directory, 'product')
  }

  /** @throws if a point no longer fits the source */
  static build<Name extends string>(points: Readonly<Record<Name, InjectionPoint>>): InjectedErrors<Name> {
    const errors = new InjectedErrors<Name>()
    try {
      chmodSync(errors.#directory, 0o755)
      const named = Object.entries<InjectionPoint>(points)
      const edits = named.map(([name, point]) => toEdit(name, point, errors.#toSwitchFile(name)))
      buildEdited(errors.product, edits)
      return errors
    } catch (error) {
      errors[Symbol.dispose]()
      throw error
    }
  }

  /** Makes the point throw `TypeError: injected error in NAME`, until the result is disposed. */
  inject(name: Name, scope: InjectionScope = {}): Disposable {
    const file = this.#toSwitchFile(name)
    writeFileSync(`${file}.new`, JSON.stringify(scope))
    renameSync(`${file}.new`, file)
    return { [Symbol.dispose]: () => rmSync(file, { force: true }) }
  }

  [Symbol.dispose](): void {
    rmSync(this.#directory, { recursive: true, force: true })
  }

  #toSwitchFile(name: string): string {
    return join(this.#directory, `${name}.json`)
  }
}

/**
 * Edits the modules that this process imports from now on, for a simulation. Returns a function that makes a point
 * throw for an object, until its result is disposed.
 */
export function importInjected<Name extends string>(
  points: Readonly<Record<Name, InjectionPoint>>,
): (name: Name, object: string) => Disposable {
  const injected = new Map<string, string>()
  Object.assign(globalThis, { injectedErrors: injected })
  importEdited(
    Object.entries<InjectionPoint>(points).map(([name, { file, after, object = 'undefined' }]) => {
      const chosen = `globalThis.injectedErrors.get(${JSON.stringify(name)})`
      const condition = `${chosen} !== undefined && [${object}].flat().includes(${chosen})`
      return { file, find: after, put: `$& if (${condition}) ${toThrow(name)};` }
    }),
  )
  return (name, object) => {
    injected.set(name, object)
    return { [Symbol.dispose]: () => void injected.delete(name) }
  }
}

const toThrow = (name: string): string => `throw new TypeError(${JSON.stringify(`${INJECTED_ERROR} in ${name}`)})`

function toEdit(name: string, { file, after, object = 'undefined' }: InjectionPoint, switchFile: string): SourceEdit {
  const statement = `;{
    let injectionScope
    try {
      injectionScope = JSON.parse(process.getBuiltinModule('fs').readFileSync(${JSON.stringify(switchFile)}, 'utf8'))
    } catch {}
    if (
      injectionScope !== undefined &&
      [undefined, process.getBuiltinModule('os').hostname()].includes(injectionScope.host) &&
      [undefined, ${object}].flat().includes(injectionScope.object)
    )
      ${toThrow(name)}
  }`
  return { file, find: after, put: `$&\n${statement.replaceAll('$', '$$$$')}\n` }
}
