/** Reads and checks one CDI file. */
import { readFile } from 'node:fs/promises'
import { parse } from 'yaml'
import { isDeviceKind, isDeviceName } from '../../shared/base/device-requests.ts'
import { invalidArgument } from '../../shared/base/errors.ts'
import {
  isArgument,
  isNumber,
  isObject,
  isText,
  listOf,
  createShape,
  wrongField,
  type TypeCheck,
} from '../../shared/base/json-shape.ts'
import { HOOK_STAGES, type OciDevice, type OciHook, type OciHookStage } from '../oci/runtime-spec.ts'

/** A device node in the container. Missing numbers are taken from the host's node. */
export interface DeviceNode extends Partial<OciDevice> {
  readonly path: string
  /** Defaults to `path`. */
  readonly hostPath?: string
  /** A combination of `r`, `w` and `m`, or `none`. Defaults to `rwm`. */
  readonly permissions?: string
}

export interface DeviceMount {
  readonly hostPath: string
  readonly containerPath: string
  readonly type?: string
  readonly options?: readonly string[]
}

/** Changes to the OCI spec of a container. */
export interface ContainerEdits {
  readonly env?: readonly string[]
  readonly deviceNodes?: readonly DeviceNode[]
  readonly mounts?: readonly DeviceMount[]
  readonly hooks?: readonly (OciHook & { readonly hookName: OciHookStage })[]
  readonly additionalGids?: readonly number[]
}

export interface SpecFile {
  readonly kind: string
  readonly devices: readonly { readonly name: string; readonly containerEdits?: ContainerEdits }[]
  /** Applied once if a container has any device of this file. */
  readonly containerEdits?: ContainerEdits
}

const matches =
  (pattern: RegExp): TypeCheck =>
  (value) =>
    typeof value === 'string' && pattern.test(value)
const isPath = matches(/^\/[^\0]*$/)
const areVariables = listOf(matches(/^[^=\0]+=[^\0]*$/))

/** Checks a list of objects, each with all of the `required` fields and any of the `optional` ones. */
function entries(
  required: Readonly<Record<string, TypeCheck>>,
  optional: Readonly<Record<string, TypeCheck>>,
): TypeCheck {
  const hasShape = createShape({ ...required, ...optional })
  return listOf((value) => hasShape(value) && Object.keys(required).every((key) => key in (value as object)))
}

const EDITS: Readonly<Record<string, TypeCheck>> = {
  env: areVariables,
  deviceNodes: entries(
    { path: isPath },
    {
      hostPath: isPath,
      type: matches(/^[cbp]$/),
      permissions: matches(/^([rwm]{0,3}|none)$/),
      major: isNumber,
      minor: isNumber,
      fileMode: isNumber,
      uid: isNumber,
      gid: isNumber,
    },
  ),
  mounts: entries({ hostPath: isArgument, containerPath: isPath }, { type: isText, options: listOf(isArgument) }),
  hooks: entries(
    { hookName: (value) => HOOK_STAGES.some((stage) => stage === value), path: isPath },
    { args: listOf(isArgument), env: areVariables, timeout: isNumber },
  ),
  additionalGids: listOf(isNumber),
}
const areDevices = entries({ name: isText }, { containerEdits: isObject })

/**
 * Reads a file in JSON or YAML.
 *
 * @throws invalid-argument `bad-cdi-file`; the errors of the parser and of the file system
 */
export async function readSpecFile(path: string): Promise<SpecFile> {
  // JSON is a subset of YAML.
  const withoutNull = (_key: unknown, value: unknown): unknown => value ?? undefined
  const document: unknown = parse(await readFile(path, 'utf8'), withoutNull, { prettyErrors: false })
  const problem = isObject(document) ? problemIn(document as Record<string, unknown>) : 'an object is expected'
  if (problem !== undefined) throw invalidArgument('bad-cdi-file', problem)
  return document as SpecFile
}

function problemIn({
  cdiVersion,
  kind,
  devices,
  containerEdits = {},
}: Readonly<Record<string, unknown>>): string | undefined {
  if (!matches(/^[01]\.\d+\.\d+$/)(cdiVersion)) return 'cdiVersion must be 0.x.y or 1.x.y'
  if (typeof kind !== 'string' || !isDeviceKind(kind)) return 'kind must have the form vendor.com/class'
  if (!areDevices(devices)) return 'devices must be a list, and each name must be a string'
  for (const device of devices as SpecFile['devices']) {
    const problem = isDeviceName(`${kind}=${device.name}`)
      ? problemInEdits(device.containerEdits ?? {})
      : 'invalid name'
    if (problem !== undefined) return `device "${device.name}": ${problem}`
  }
  return problemInEdits(containerEdits)
}

function problemInEdits(value: unknown): string | undefined {
  if (!isObject(value)) return 'containerEdits must be an object'
  const edits = value as Readonly<Record<string, unknown>>
  // A device without some of its edits would fail in ways that are hard to explain.
  const unknown = Object.keys(edits).find((key) => !(key in EDITS))
  if (unknown !== undefined)
    return `containerEdits.${unknown} is not supported (known: ${Object.keys(EDITS).join(', ')})`
  const wrong = wrongField(edits, EDITS)
  return wrong === undefined ? undefined : `containerEdits.${wrong} is invalid`
}
