/**
 * Gives the settings of running services other values: their images, ports, mounts, labels and so on. It converts the
 * recorded Compose files with the earlier values and with the current ones, as a deployment would. See
 * docs/design/variables.md.
 */
import type { ApplyRequest, ReleaseFile, ReleaseService } from '../../api-types/releases.ts'
import type { PendingSettings } from '../../api-types/stack-variables.ts'
import { resolvePath } from '../../base/clean-path.ts'
import { failedPrecondition } from '../../base/errors.ts'
import { formatPlace, listNames, type Environment } from '../interpolate.ts'
import { toServicePath, withJobsApart } from '../job-section.ts'
import { mergeComposeFiles, parseMergedFiles, type ComposeFile, type MergedFiles, type Variables } from '../load.ts'
import { listed, withoutPaths } from '../merge.ts'
import { locate } from '../places.ts'
import { toRelease, type ProjectRelease } from '../release.ts'
import type { RunningStack } from '../running.ts'
import { checkShape } from '../schema.ts'
import { withPatch } from '../spec-patch.ts'
import { isEnabled } from '../profiles.ts'
import { containerOf } from '../specs.ts'
import { given, isSame, parseList, tree, type Tree } from '../values.ts'
import { mergeSpecs } from './merge-specs.ts'

export interface AppliedSettings {
  readonly request: ApplyRequest
  readonly warnings: readonly string[]
}

/** The leader gives these their values. */
const TEMPLATE_PATHS = [['environment'], ['env_file'], ['command'], ['entrypoint'], ['healthcheck', 'test']]
/** Stands for every build. The service keeps its image. */
const ANY_BUILD = { dockerfile_inline: 'FROM scratch' }

/**
 * Returns the request that applies a stack's variables. It reads no file of this machine: another user may have written
 * the project.
 *
 * @param running must have been read after `pending`
 * @throws invalid-argument `compose-file`, `interpolation`; failed-precondition `needs-deployment`
 */
export function toApplication(stack: string, pending: PendingSettings, running: RunningStack): AppliedSettings {
  const convert = (files: MergedFiles): ProjectRelease =>
    toRelease(toSettingsFile(files), { stack, running, keepsMissingFiles: true })
  const files = mergeRecordedFiles(pending, pending.After)
  const before = convert(mergeRecordedFiles(pending, pending.Before))
  const after = convert(files)
  const Services = after.request.Services.flatMap((service) => {
    const earlier = before.request.Services.find(({ Spec }) => Spec['Name'] === service.Spec['Name'])
    return isSame(earlier, service) ? [] : toChangedService(earlier, service, running)
  })
  checkSteps(stack, files, Services)
  const { Networks, Secrets, Configs, NewHostDirectories } = after.request
  // A reference that the running service already had has an id.
  const containers = Services.map(({ Spec }) => containerOf(Spec))
  const newSecrets = containers.flatMap((each) => each.Secrets ?? []).filter(({ SecretID }) => !SecretID)
  const newConfigs = containers.flatMap((each) => each.Configs ?? []).filter(({ ConfigID }) => !ConfigID)
  return {
    request: {
      ApplyVariables: true,
      SettingsDigest: pending.Digest,
      Services,
      Networks: listNew(before.request.Networks, Networks),
      Secrets: selectFiles(
        Secrets,
        newSecrets.map(({ SecretName }) => SecretName),
      ),
      Configs: selectFiles(
        Configs,
        newConfigs.map(({ ConfigName }) => ConfigName),
      ),
      ...(NewHostDirectories && { NewHostDirectories }),
      DataChecks: listNew(before.checks, after.checks),
    },
    warnings: listNew(before.warnings, after.warnings),
  }
}

const listNew = <T>(before: readonly T[], after: readonly T[]): readonly T[] =>
  after.filter((each) => !before.some((earlier) => isSame(earlier, each)))

/** A text stays as it was written if it has a variable whose value is not recorded. */
function mergeRecordedFiles({ Project, Names }: PendingSettings, environment: Variables): MergedFiles {
  const { Folder, Named, Files } = Project
  const texts = new Map(Object.entries(Files).map(([name, text]) => [resolvePath(Folder, name), text]))
  const read = (path: string): Uint8Array => new TextEncoder().encode(texts.get(path) ?? '')
  const known = new Set(Names)
  return mergeComposeFiles(Named, {
    directory: { workingDir: Folder, home: '/', read },
    environment,
    stdin: Files['-'] ?? '',
    keepsTemplate: (_path, text) => listNames(text).some((name) => !known.has(name)),
  })
}

/** Parses the project without the parts whose files and values are missing. */
function toSettingsFile(file: MergedFiles): ComposeFile {
  const reduce = (kind: string, change: (value: Tree) => Tree): Tree =>
    Object.fromEntries(Object.entries(tree(file.tree[kind])).map(([key, value]) => [key, change(tree(value))]))
  const settings = {
    ...file.tree,
    services: reduce('services', (service) => toSettings(service, file.environment)),
    secrets: reduce('secrets', withoutContent),
    configs: reduce('configs', withoutContent),
  }
  checkShape(withJobsApart(settings), (path) => locate(file, formatPlace(toServicePath(path))))
  return parseMergedFiles({ ...file, tree: settings })
}

function toSettings(service: Tree, environment: Environment): Tree {
  const { profiles, image, pull_policy: policy } = service
  const build = service['build'] ? ANY_BUILD : undefined
  // Another service may run the image that a disabled one builds.
  if (!isEnabled({ profiles: parseList(profiles) }, environment))
    return given({ profiles, image, pull_policy: policy, build })
  // The service loses its commands here, so its steps must inherit them first.
  const { entrypoint, command, pre_start: steps } = service
  const inheriting = listed(steps).map((step) => given({ entrypoint, command, ...tree(step) }))
  return given({ ...withoutPaths(service, TEMPLATE_PATHS), build, pre_start: steps ? inheriting : undefined })
}

/**
 * Refuses to change a service whose `pre_start` steps would not run as the file says. Without a deployment, a step gets
 * exactly its service's mounts and files, and the variables in its service's commands are unknown.
 */
function checkSteps(stack: string, files: MergedFiles, changed: readonly ReleaseService[]): void {
  for (const [key, written] of Object.entries(tree(files.tree['services']))) {
    const name = `${stack}_${key}`
    if (!changed.some(({ Spec }) => Spec['Name'] === name)) continue
    const service = tree(written)
    const hasVariables = (command: string): boolean =>
      listed(service[command]).map(String).flatMap(listNames).length > 0
    for (const step of listed(service['pre_start']).map(tree)) {
      const ownFiles = ['volumes', 'tmpfs', 'secrets', 'configs', 'env_file'].find((each) => each in step)
      const unknown = ownFiles ?? ['entrypoint', 'command'].find((each) => !(each in step) && hasVariables(each))
      if (unknown !== undefined)
        throw failedPrecondition(
          'needs-deployment',
          `a pre_start step of ${name} needs the project for its ${unknown}; deploy the stack instead`,
        )
    }
  }
}

const withoutContent = ({ name, external }: Tree): Tree => given({ name, external, content: '' })

function toChangedService(
  before: ReleaseService | undefined,
  after: ReleaseService,
  { specs, networks }: RunningStack,
): readonly ReleaseService[] {
  const { Spec, Build, Shipped, DependsOn = [], PreStart = [] } = after
  if (before === undefined || !isSame([before.Build, before.Shipped], [Build, Shipped]))
    throw failedPrecondition(
      'needs-deployment',
      `with these values, ${String(Spec['Name'])} needs other files of the project; deploy the stack instead`,
    )
  const current = specs.find(({ Name }) => Name === Spec['Name'])
  if (current === undefined) return []
  const merged = mergeSpecs({ before: before.Spec, after: Spec, current }, networks)
  const steps = PreStart.map((step) => {
    const hasOwnImage = containerOf(step).Image !== containerOf(Spec).Image
    const ContainerSpec = { Image: containerOf(merged).Image }
    return hasOwnImage ? step : withPatch(step, { TaskTemplate: { ContainerSpec } })
  })
  return [{ Spec: merged, DependsOn, PreStart: steps }]
}

/** Returns the files with these names. Without `Data`, each stands for the one that the cluster has. */
function selectFiles(files: readonly ReleaseFile[], names: readonly (string | undefined)[]): readonly ReleaseFile[] {
  return files.filter(({ Name }) => names.includes(Name)).map(({ Data: _empty, ...file }) => file)
}
