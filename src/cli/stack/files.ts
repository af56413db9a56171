/**
 * Manages versions of a stack's secrets and configs.
 *
 * The data of a secret or config cannot be changed. So a changed file becomes a new object, such as `shop_page_v2`.
 * Services that use the file get the new object with a rolling update.
 *
 * Old versions are removed when no service uses them, and no rollback would need them. The first version has no suffix,
 * so its name is the same as with Docker. Docker has no versions, and refuses to deploy a changed file.
 */
import { EssaimError, failedPrecondition, invalidArgument, messageOf, notFound } from '../../base/errors.ts'
import { listOfStack, type StackSession } from './session.ts'
import { type StackFile } from '../../compose/names.ts'
import type { NamedObject, ServiceObject } from '../swarm-types.ts'

export const FILE_KINDS = ['secret', 'config'] as const
export type StackFileKind = (typeof FILE_KINDS)[number]

/** Label of the second and later versions. Its value is the name of the first version. */
export const FILE_LABEL = 'essaim.stack.file'

/**
 * The manager's error when the data differs. The client cannot compare secrets itself, because their data cannot be
 * read.
 */
const NOT_THE_SAME = /only updates to Labels are allowed/
/** Maximum length of a secret's or config's name. */
const MAX_NAME = 64

/** Limit for the version number. Beyond it, the deployment fails, and the user must rename the file's entry. */
const MAX_VERSIONS = 1_000

/** Adds the failed action before an error's message. */
export async function failing<T>(what: string, call: Promise<T>): Promise<T> {
  try {
    return await call
  } catch (error) {
    throw failedPrecondition('stack', `${what}: ${messageOf(error)}`, { cause: error })
  }
}

/** Returns the version number of `shop_page` or `shop_page_v3`. Returns undefined for other names. */
function parseVersion(base: string, name: string): number | undefined {
  if (name === base) return 1
  const found = name.startsWith(`${base}_v`) ? /^[1-9]\d{0,3}$/.exec(name.slice(base.length + 2)) : null
  return found === null ? undefined : Number(found[0])
}

/**
 * Returns the objects that are versions of a file, newest first.
 *
 * @param found objects whose names start with `base`
 */
export function versionsOf<T extends NamedObject>(
  base: string,
  found: readonly T[],
): readonly { readonly number: number; readonly object: T }[] {
  return found
    .flatMap((object) => {
      const number = parseVersion(base, object.Spec.Name)
      return number !== undefined && (number === 1 || object.Spec.Labels?.[FILE_LABEL] === base)
        ? [{ number, object }]
        : []
    })
    .toSorted((a, b) => b.number - a.number)
}

/** Creates the stack's missing secrets or configs. Returns the current object of each, by its name in the file. */
export async function createFiles(
  session: StackSession,
  kind: StackFileKind,
  files: readonly StackFile[],
): Promise<ReadonlyMap<string, ChosenFile>> {
  const chosen = new Map<string, ChosenFile>()
  for (const file of files) {
    const { id, name } = await chooseFile(session, kind, file, (object) =>
      updateIfSameData(session, kind, file, object),
    )
    chosen.set(file.name, { id: id === '' ? await createFile(session, kind, file, name) : id, name })
  }
  return chosen
}

export interface ChosenFile {
  /** '' if the object does not exist yet. */
  readonly id: string
  readonly name: string
}

function external(kind: StackFileKind, { name }: StackFile, found: readonly NamedObject[]): ChosenFile {
  const object = found.find(({ Spec }) => Spec.Name === name)
  if (object === undefined) throw notFound(kind, `${kind} not found: ${name}`)
  return { id: object.ID, name }
}

/** Returns the version that has the file's data, or else the name for a new one. */
export async function chooseFile(
  session: StackSession,
  kind: StackFileKind,
  file: StackFile,
  hasSameData: (object: NamedObject) => Promise<boolean>,
): Promise<ChosenFile> {
  const found = await session.json<NamedObject[]>('GET', `/${kind}s`, { query: { filters: { name: [file.name] } } })
  if (file.external) return external(kind, file, found)
  const versions = versionsOf(file.name, found)
  for (const { object } of versions) if (await hasSameData(object)) return { id: object.ID, name: object.Spec.Name }
  const number = (versions[0]?.number ?? 0) + 1
  const name = number === 1 ? file.name : `${file.name}_v${String(number)}`
  if (number > MAX_VERSIONS || (number > 1 && name.length > MAX_NAME))
    throw invalidArgument(
      'stack',
      `${kind} ${file.name} cannot get another version: the name ${name} is longer than ${String(MAX_NAME)} ` +
        `characters, or there are ${String(MAX_VERSIONS)} versions; rename it in the Compose file`,
    )
  return { id: '', name }
}

async function createFile(session: StackSession, kind: StackFileKind, file: StackFile, name: string): Promise<string> {
  session.say(`Creating ${kind} ${name}`)
  const reply = await failing(
    `failed to create ${kind} ${name}`,
    session.json<{ ID: string }>('POST', `/${kind}s/create`, { body: toSpec(file, name) }),
  )
  return reply.ID
}

function toSpec({ name: base, labels, data, templating, driver }: StackFile, name: string): Record<string, unknown> {
  return {
    Name: name,
    Labels: name === base ? labels : { ...labels, [FILE_LABEL]: base },
    Data: data,
    ...(templating !== undefined && { Templating: templating }),
    ...(driver !== undefined && { Driver: driver }),
  }
}

/** Updates an object's labels to those of the file. Returns false when the object has different data. */
async function updateIfSameData(
  session: StackSession,
  kind: StackFileKind,
  file: StackFile,
  object: NamedObject,
): Promise<boolean> {
  try {
    await session.json('POST', `/${kind}s/${object.ID}/update`, {
      query: { version: object.Version.Index },
      body: toSpec(file, object.Spec.Name),
    })
    return true
  } catch (error) {
    if (error instanceof EssaimError && NOT_THE_SAME.test(error.message)) return false
    throw failedPrecondition('stack', `failed to update ${kind} ${object.Spec.Name}: ${messageOf(error)}`, {
      cause: error,
    })
  }
}

export function reportLeftover(session: StackSession, kind: string, name: string): void {
  session.warn(`${kind} ${name} is not in the file; --prune removes it`)
}

interface Pruning {
  readonly namespace: string
  readonly chosen: ReadonlyMap<string, ChosenFile>
  /** Whether to remove objects that the file no longer has. Otherwise they are reported. */
  readonly prunes: boolean
}

/** Removes old versions, and objects that the file no longer has. Keeps what a service or its rollback needs. */
export async function pruneFiles(
  session: StackSession,
  kind: StackFileKind,
  { namespace, chosen, prunes }: Pruning,
): Promise<void> {
  const objects = await listOfStack<NamedObject>(session, `/${kind}s`, namespace)
  const ofFile = new Set([...chosen.keys()].flatMap((base) => versionsOf(base, objects).map(({ object }) => object)))
  if (!prunes) for (const object of objects) if (!ofFile.has(object)) reportLeftover(session, kind, object.Spec.Name)
  const currentIds = new Set([...chosen.values()].map(({ id }) => id))
  const stale = objects.filter((object) => !currentIds.has(object.ID) && (prunes || ofFile.has(object)))
  if (stale.length === 0) return
  const services = await session.json<ServiceObject[]>('GET', '/services')
  const used = new Set(
    services.flatMap(({ Spec, PreviousSpec }) => [...referencesOf(kind, Spec), ...referencesOf(kind, PreviousSpec)]),
  )
  for (const object of stale) {
    const { ID, Spec } = object
    if (used.has(ID) && !ofFile.has(object))
      session.warn(`${kind} ${Spec.Name} stays, because a service uses it or needs it for a rollback`)
    if (used.has(ID)) continue
    session.say(`Removing ${kind} ${Spec.Name}`)
    // A service may have started to use it in the meantime. The engine then refuses the removal.
    await session
      .json('DELETE', `/${kind}s/${ID}`)
      .catch((error: unknown) => session.warn(`Failed to remove ${kind} ${Spec.Name}: ${messageOf(error)}`))
  }
}

function referencesOf(kind: StackFileKind, spec: ServiceObject['Spec'] | undefined): readonly string[] {
  const [list, id] = kind === 'secret' ? ['Secrets', 'SecretID'] : ['Configs', 'ConfigID']
  const references = spec?.TaskTemplate.ContainerSpec?.[list]
  return Array.isArray(references) ? references.map((each: Record<string, unknown>) => String(each[id])) : []
}
