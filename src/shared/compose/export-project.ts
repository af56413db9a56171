/**
 * Describes a stack as a project for Docker Compose on one machine. The project's directory has archives, which
 * `load.sh` gives to Docker. Volumes are external and images are never pulled, so nothing starts without that step.
 */
import type { Mount } from '../api-types/containers.ts'
import type { NetworkResource } from '../api-types/networks.ts'
import { ARCHIVED_CONTENT, type ExportedService, type StackExport } from '../api-types/stack-export.ts'
import type { ServiceSpec } from '../api-types/swarm.ts'
import { ESSAIM_SOCKET } from '../base/engine-sockets.ts'
import { toPlainText } from '../base/safe-text.ts'
import { BUILT_PREFIX } from '../releases/built-images.ts'
import { digestIn, tagIn } from '../syntax/image-reference.ts'
import type { WrittenService } from './export-service.ts'
import { convertStack, formatComposeFile, type WrittenDeclaration } from './export.ts'
import { chooseOwnPrefix, placeDirectories } from './export-layout.ts'
import { formatLoadScript, type ProjectArchives } from './export-script.ts'
import { routingOf } from './routes.ts'
import { containerOf, withMounts } from './specs.ts'
import { compact, given, type Tree } from './values.ts'

interface ExportedFile {
  /** Relative to the project's directory, with slashes. */
  readonly path: string
  readonly content: string
  readonly encoding: 'utf8' | 'base64'
  readonly mode: number
}

export interface ExportedProject {
  readonly files: readonly ExportedFile[]
  /** What differs from the cluster, in sentences. The Compose file has them too. */
  readonly notes: readonly string[]
}

/** Has the services that `docker compose up` must not start. */
const PROFILE = 'jobs'
const RESTARTS: Readonly<Record<string, string>> = { none: 'no', 'on-failure': 'on-failure' }

const mountsOf = ({ Spec }: ExportedService): readonly Mount[] => containerOf(Spec).Mounts ?? []
const imageOf = ({ Spec }: ExportedService): string => containerOf(Spec).Image ?? ''
const subpathOf = (mount: Mount): string => mount.ImageOptions?.Subpath ?? ''

/** Returns the directories of the project for which volumes stand, by volume id. */
function listDirectories(services: readonly ExportedService[]): ReadonlyMap<string, string> {
  const directories = new Map<string, string>()
  for (const service of services)
    for (const { Target = '', VolumeOptions } of mountsOf(service)) {
      const id = service.Volumes[Target]
      const directory = VolumeOptions?.Seed?.Directory
      if (id !== undefined && directory !== undefined) directories.set(id, directory)
    }
  return directories
}

/** Returns the archives that the project needs. Their paths contain nothing that a deployer or a worker has chosen. */
export function listArchives({ Services, Volumes }: StackExport): ProjectArchives {
  const placed = placeDirectories(listDirectories(Services))
  const ownPrefix = chooseOwnPrefix(placed.values())
  const taken = new Set<string>()
  const volumes = Volumes.map((volume) => {
    let dockerName = volume.Name
    while (taken.has(dockerName)) dockerName += '-2'
    taken.add(dockerName)
    return { ...volume, dockerName, directory: placed.get(volume.ID) }
  })
  const mounted = Services.flatMap(mountsOf)
    .filter(({ Type }) => Type === 'image')
    .map((mount) => ({ image: mount.Source ?? '', subpath: subpathOf(mount) }))
  return {
    ownPrefix,
    volumes: [...Map.groupBy(volumes, ({ NodeID }) => NodeID).values()].map((ofNode, index) => ({
      path: `${ownPrefix}volumes/${index + 1}.tar.gz`,
      volumes: ofNode,
    })),
    images: [...new Set(Services.map(imageOf))].map((image, index) => ({
      path: `${ownPrefix}images/${index + 1}.tar.gz`,
      image,
      tag: toTag(image),
    })),
    mounts: [...new Map(mounted.map((mount) => [JSON.stringify(mount), mount])).values()].map((mount, index) => ({
      ...mount,
      path: `${ownPrefix}files/${index + 1}.tar.gz`,
      directory: `${ownPrefix}files/${index + 1}`,
    })),
  }
}

/** Docker forgets the digest of a loaded image. Part of it goes into the tag, so no other version loses its name. */
function toTag(image: string): string {
  const name = tagIn(image)
  const digest = digestIn(image).slice(7, 19)
  return image.startsWith(BUILT_PREFIX) || digest === '' ? name : `${name}-${digest}`
}

/** @param archives those of `listArchives` that were downloaded. Docker pulls the other images */
export function formatProject(
  stack: string,
  exported: StackExport,
  networks: readonly NetworkResource[],
  archives: ProjectArchives,
): ExportedProject {
  const specs = exported.Services.map((service) => withLocalMounts(service, archives))
  const { top, services } = convertStack(stack, specs, networks)
  const members = services.flatMap(({ key, spec, service }) =>
    exported.Services.filter(({ Name }) => Name === spec.Name).map((source) => ({ key, keys: service, source })),
  )
  const secrets = toFiles('secrets', top.secrets, exported.Secrets, members, archives)
  const configs = toFiles('configs', top.configs, exported.Configs, members, archives)
  const toEntry = (member: Member) => {
    const networkKeys = toNetworkKeys(member, top.networks)
    return [member.key, { ...toService(member, members, archives), ...networkKeys }] as const
  }
  const project = {
    name: stack.toLowerCase().replaceAll(/[^\w-]/g, '-'),
    services: Object.fromEntries(members.map(toEntry)),
    ...compact({
      networks: toBridges(top.networks),
      volumes: top.volumes,
      secrets: secrets.declarations,
      configs: configs.declarations,
    }),
  }
  const notes = listNotes(exported, members, archives).map(toPlainText)
  const comments = [`The stack ${stack}, for Docker Compose. Run "sh load.sh" before its first start.`, ...notes]
  const files = [
    ...secrets.files,
    ...configs.files,
    { path: 'load.sh', content: formatLoadScript(archives), encoding: 'utf8', mode: 0o600 },
    { path: 'compose.yaml', content: formatComposeFile(project, comments), encoding: 'utf8', mode: 0o600 },
  ] as const
  return { files, notes }
}

function withLocalMounts(service: ExportedService, archives: ProjectArchives): ServiceSpec {
  const mounts = mountsOf(service).map((mount) => toLocalMount(mount, service, archives))
  return withMounts(service.Spec, mounts)
}

function toLocalMount(mount: Mount, { Volumes }: ExportedService, archives: ProjectArchives): Mount {
  const { Type, Source, Target = '' } = mount
  if (Type === 'bind' && Source === ESSAIM_SOCKET) return { ...mount, Source: '/var/run/docker.sock' }
  // The directory stays behind. By default, Compose would create an empty one, and start the service on it.
  if (Type === 'bind') return { ...mount, BindOptions: { ...mount.BindOptions, CreateMountpoint: false } }
  const files = archives.mounts.find(({ image, subpath }) => image === Source && subpath === subpathOf(mount))
  if (Type === 'image' && files)
    return { Type: 'bind', Source: `./${files.directory}/${ARCHIVED_CONTENT}`, Target, ReadOnly: true }
  const { DriverConfig, ...options } = mount.VolumeOptions ?? {}
  const { NoCopy, Subpath } = options
  const volume = archives.volumes.flatMap(({ volumes }) => volumes).find(({ ID }) => ID === Volumes[Target])
  if (volume?.directory !== undefined) return toDirectoryMount(mount, volume.dockerName, `./${volume.directory}`)
  // Without labels and a driver, a volume is declared as external.
  if (volume) return { ...mount, Source: volume.dockerName, VolumeOptions: given({ NoCopy, Subpath }) }
  return DriverConfig?.Name === 'replicated' ? { ...mount, VolumeOptions: options } : mount
}

function toDirectoryMount({ VolumeOptions, ...mount }: Mount, volume: string, directory: string): Mount {
  const Subpath = VolumeOptions?.Subpath
  if (!Subpath) return { ...mount, Type: 'bind', Source: directory, BindOptions: { CreateMountpoint: false } }
  // A container could replace this part by a link, which a bind mount would follow on the host.
  const DriverConfig = { Name: 'local', Options: { type: 'none', o: 'bind', device: directory } }
  return { ...mount, Source: volume, VolumeOptions: { NoCopy: true, Subpath, DriverConfig } }
}

interface Member {
  /** Its name in the Compose file. */
  readonly key: string
  /** As `essaim stack export` prints them. */
  readonly keys: WrittenService
  readonly source: ExportedService
}

/** Each service gets one container, because replicas would share their volumes and compete for their ports. */
function toService({ keys, source }: Member, members: readonly Member[], { images }: ProjectArchives): WrittenService {
  const { deploy, networks: _, ...rest } = keys
  const { labels, resources, restart_policy: policy } = deploy ?? {}
  const tag = images.find(({ image }) => image === imageOf(source))?.tag
  const needed = source.DependsOn.flatMap(({ Service, Healthy, Restart }) => {
    const other = members.find((each) => each.source.Name === Service && each.source.IsServer)
    const condition = Healthy ? 'service_healthy' : 'service_started'
    return other ? [[other.key, { condition, ...(Restart && { restart: true }) }] as const] : []
  })
  return given({
    ...rest,
    container_name: source.ContainerName,
    ...(tag !== undefined && { image: tag, pull_policy: 'never' }),
    // Traefik reads the labels of containers.
    labels: compact({ ...keys.labels, ...Object.fromEntries(routingOf(labels)) }),
    deploy: compact({ resources }),
    depends_on: compact(Object.fromEntries(needed)),
    restart: source.IsServer
      ? (RESTARTS[String(policy?.condition)] ?? (source.NeverRestarts ? 'no' : 'unless-stopped'))
      : undefined,
    profiles: source.IsServer ? undefined : [PROFILE],
  })
}

type Declarations = Readonly<Record<string, WrittenDeclaration>>

/** Returns `host` or `none` for Docker's own networks. A stack's network may have the same key, and must not count. */
function findNetworkMode(key: string, { external, name = key }: WrittenDeclaration = {}): string | undefined {
  return external === true ? ['host', 'none'].find((mode) => mode === name) : undefined
}

function toNetworkKeys({ keys: { networks = ['default'] }, source }: Member, declared: Declarations): WrittenService {
  const joined = Array.isArray(networks) ? networks : Object.keys(networks)
  const settings = Array.isArray(networks) ? {} : networks
  const mode = joined.map((key) => findNetworkMode(key, declared[key])).find(Boolean)
  if (mode !== undefined) return { network_mode: mode }
  // In a cluster, the full name also resolves, such as `shop_db`.
  const listAliases = (key: string) => [...(settings[key]?.aliases ?? []), source.Name]
  return { networks: Object.fromEntries(joined.map((key) => [key, { aliases: listAliases(key) }])) }
}

/** Every other network becomes a bridge of the project, even an external one. */
function toBridges(declared: Declarations): Tree {
  const entries = Object.entries(declared).filter(([key, network]) => findNetworkMode(key, network) === undefined)
  return Object.fromEntries(entries.map(([key, { internal, ipam }]) => [key, given({ internal, ipam })]))
}

/** Compose ignores `uid` and `mode`, and mounts the file as it is. So every user must be able to read it. */
function toFiles(
  kind: 'secrets' | 'configs',
  declared: Declarations,
  data: Readonly<Record<string, string>>,
  members: readonly Member[],
  { ownPrefix }: ProjectArchives,
) {
  const references = members.flatMap(({ keys }) => keys[kind] ?? []).filter((each) => typeof each !== 'string')
  const isExecutable = (key: string): boolean =>
    references.some(({ source, mode = 0 }) => source === key && (mode & 0o111) !== 0)
  const files = Object.entries(declared).map(([key, { name }]) => ({
    key,
    path: `${ownPrefix}${kind}/${key}`,
    content: data[name ?? key] ?? '',
    encoding: 'base64' as const,
    mode: isExecutable(key) ? 0o755 : 0o644,
  }))
  return { files, declarations: Object.fromEntries(files.map(({ key, path }) => [key, { file: `./${path}` }])) }
}

function listUnplacedDirectories({ Services }: StackExport, archives: ProjectArchives): readonly string[] {
  const directories = listDirectories(Services)
  return archives.volumes
    .flatMap(({ volumes }) => volumes)
    .filter(({ ID, directory }) => directories.has(ID) && directory === undefined)
    .map(
      ({ ID, dockerName }) =>
        `${directories.get(ID) ?? ''}: its data is in the volume ${dockerName}. Mount that in your own Compose file too.`,
    )
}

function listNotes(exported: StackExport, members: readonly Member[], archives: ProjectArchives): readonly string[] {
  const note = (names: readonly string[], text: string): readonly string[] =>
    names.length === 0 ? [] : [`${names.join(', ')}: ${text}`]
  const where = (applies: (member: Member) => boolean): readonly string[] =>
    members.filter(applies).map(({ key }) => key)
  const mountedIds = exported.Services.flatMap(({ Volumes }) => Object.values(Volumes))
  const unmounted = archives.volumes.flatMap(({ volumes }) => volumes).filter(({ ID }) => !mountedIds.includes(ID))
  return [
    ...members.flatMap(({ key, source }) => source.LeftOut.map((place) => `${key}: ${place} is NOT exported.`)),
    ...listUnplacedDirectories(exported, archives),
    ...note(
      where(({ keys }) => routingOf(keys.deploy?.labels).length > 0),
      'Docker has no HTTP ingress. Add a Traefik service, which reads the labels, or publish a port.',
    ),
    ...note(
      where(({ keys }) => Number(keys.deploy?.replicas) > 1 || keys.deploy?.mode === 'global'),
      'runs as one container.',
    ),
    ...note(
      unmounted.map(({ dockerName }) => dockerName),
      'the volumes of further replicas are loaded, but not mounted.',
    ),
    ...note(
      where(({ source }) => !source.IsServer),
      'runs only with "docker compose run", and has no schedule.',
    ),
    ...note(
      where(({ source }) => archives.images.every(({ image }) => image !== imageOf(source))),
      'no manager has the image, so Docker pulls it.',
    ),
    ...note(
      where(({ source }) => mountsOf(source).some(({ VolumeOptions }) => Boolean(VolumeOptions?.Subpath))),
      'mounts a subpath of a volume, which needs Docker 26.',
    ),
    ...note(
      [...where(({ keys }) => /\{\{-? ?\.(Service|Node|Task)\./.test(JSON.stringify(keys))), ...exported.Templates],
      'Docker does not expand templates. Write the values in their place.',
    ),
  ]
}
