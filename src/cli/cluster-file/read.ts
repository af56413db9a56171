/** Reads a cluster file. Errors name the line, and never quote a credential. */
import { EssaimError, invalidArgument } from '../../shared/base/errors.ts'
import { formatPlace, interpolate, interpolateTree, valueOf } from '../../shared/compose/interpolate.ts'
import type { Environment, Path } from '../../shared/compose/interpolate.ts'
import { createSizeLimit } from '../../shared/compose/limits.ts'
import { findProblem, isRecord, type ComposeShape } from '../../shared/compose/shapes.ts'
import { parseYaml } from '../../shared/compose/yaml.ts'
import { CLUSTER_FILE, credential, type ClusterFile } from './schema.ts'

const VARIABLE = /^\$\{([A-Za-z_]\w*)\}$/

const badFile = (message: string): Error => invalidArgument('cluster-file', message)

/** @throws invalid-argument `cluster-file`; the errors of `parseYaml` and `interpolate` */
export function readClusterFile(text: string, file: string, environment: Environment): ClusterFile {
  const [document, ...others] = parseYaml(text, file, {
    size: createSizeLimit(),
    isRecorded: false,
    keepsNumbers: true,
  })
  if (document === undefined || others.length > 0 || !isRecord(document.value))
    throw badFile(`${file} must be one mapping of sections; "essaim swarm export" writes such a file`)
  const where = (path: Path): string => `${file}:${document.lineOf(path)}`
  const values = listValues(document.value, CLUSTER_FILE, [])

  const unset = new Set<string>()
  for (const { path, value } of values.filter(({ shape, value }) => shape === credential && value !== null)) {
    const name = VARIABLE.exec(String(value))?.[1]
    if (name === undefined)
      throw badFile(`${where(path)}: ${formatPlace(path)} is a credential, so write it as \${VARIABLE}`)
    // A CI job gets an empty value for a secret that it may not read.
    if (!valueOf(environment, name)) unset.add(name)
  }
  const tree = interpolateTree(document.value, (template, path) =>
    interpolate(template, environment, where(path), (name) => unset.add(name)),
  )
  if (unset.size > 0)
    throw badFile(
      `${file} needs these variables: ${[...unset].join(', ')}. To keep a stored credential, remove its line instead`,
    )

  const problem = findProblem(tree, CLUSTER_FILE, [])
  if (problem !== undefined) throw badFile(`${where(problem.path)}: ${problem.message}`)
  try {
    return CLUSTER_FILE.read(tree, '')
  } catch (error) {
    if (!(error instanceof EssaimError)) throw error
    const found = values.find(({ path }) => formatPlace(path) === error.facts['place'])
    throw badFile(`${found ? where(found.path) : file}: ${error.message}`)
  }
}

export interface PlacedValue {
  readonly path: Path
  readonly value: unknown
  readonly shape: ComposeShape
}

/** Lists a value and all values inside it, except for those under unknown keys. */
export function listValues(value: unknown, shape: ComposeShape, path: Path): readonly PlacedValue[] {
  const entries: readonly (readonly [string | number, unknown])[] = Array.isArray(value)
    ? [...value.entries()]
    : Object.entries(isRecord(value) ? value : {})
  const inner = entries.flatMap(([key, each]) => {
    const innerShape = findInnerShape(shape, String(key))
    return innerShape ? listValues(each, innerShape, [...path, key]) : []
  })
  return [{ path, value, shape }, ...inner]
}

function findInnerShape(shape: ComposeShape, key: string): ComposeShape | undefined {
  if (shape.is === 'list' || shape.is === 'map') return shape.of
  return shape.is === 'object' && Object.hasOwn(shape.keys, key) ? shape.keys[key] : undefined
}
