/** Applies those flags of `essaim compose run` that are keys of a service, so that a release checks them as usual. */
import { resolve } from 'node:path'
import { invalidArgument } from '../../shared/base/errors.ts'
import { isAbsolute, relative } from '../../shared/compose/files.ts'
import type { ComposeFile } from '../../shared/compose/load.ts'
import { withoutDots } from '../../shared/compose/names.ts'
import { mergeContainers } from '../../shared/compose/pre-start.ts'
import { isBelow } from '../../shared/compose/project-mounts.ts'
import { parseProject, type ComposeVolume, type ServiceVolume } from '../../shared/compose/schema.ts'
import type { Cli } from '../command.ts'
import type { Flags } from '../parse/given-flags.ts'
import { toComposePath } from '../stack/directory.ts'

/**
 * Returns a function that adds `--volume`, `--label`, `--cap-add` and `--cap-drop` to a service of a file.
 * @throws invalid-argument `compose-file` for a malformed value; the function throws `not-manual`
 */
export function createRunEdit(cli: Cli, serviceName: string, flags: Flags): (file: ComposeFile) => ComposeFile {
  const name = withoutDots(serviceName)
  const written = {
    volumes: flags.list('volume') ?? [],
    labels: flags.list('label') ?? [],
    cap_add: flags.list('cap-add') ?? [],
    cap_drop: flags.list('cap-drop') ?? [],
  }
  const given = parseProject({ services: { [name]: written } }).services.get(name) ?? {}
  const noted = new Set<string>()

  const toMount = (file: ComposeFile, volume: ServiceVolume): ServiceVolume => {
    const source = findLocalSource(file, volume)
    if (source === undefined) return volume
    if (volume.read_only !== true && !noted.has(source))
      cli.stderr.write(`${source} is sent as a read-only copy. To get files back, write them to the standard output.\n`)
    noted.add(source)
    // A writable copy would swallow a backup that the user expects on this machine.
    return { ...volume, source, read_only: true }
  }

  return (file) => {
    const { project } = file
    const service = project.services.get(name)
    if (service === undefined) return file
    if (service.triggers?.manual === false)
      throw invalidArgument('not-manual', `the job ${name} has "manual: false", so only its schedule runs it`)
    const mounts = (given.volumes ?? []).map((volume) => toMount(file, volume))
    const { volumes, labels, cap_add, cap_drop } = mergeContainers(service, { ...given, volumes: mounts })
    // As in Compose, a volume that the file does not declare gets no prefix.
    const named = mounts.flatMap(({ type, source }) => (type === 'volume' && source ? source : []))
    return {
      ...file,
      project: {
        ...project,
        services: new Map(project.services).set(name, { ...service, volumes, labels, cap_add, cap_drop }),
        volumes: new Map<string, ComposeVolume>([
          ...named.map((key) => [key, { name: key }] as const),
          ...project.volumes,
        ]),
      },
    }
  }
}

/**
 * Returns the path of a bind mount from the project's directory, or undefined if it means a path on the node. Manuals
 * write `$(pwd)/dump.sql`, so an absolute path in the project counts as local.
 */
function findLocalSource({ directory }: ComposeFile, { type, source = '' }: ServiceVolume): string | undefined {
  if (type !== 'bind') return undefined
  const { workingDir } = directory
  const path = toComposePath(resolve(source))
  const isInProject = path === workingDir || isBelow(path, workingDir)
  return isInProject || !isAbsolute(source) ? relative(workingDir, path) : undefined
}
