/** Effects on volumes, their copies and their restore points. */
import { defineEffect } from '../definition.ts'

/** The ways in which one change separates a service from its data. At least one applies. */
export interface DataSeparation {
  readonly service: string
  /** Continues the words "the database NAME". */
  readonly databaseLoss: string | undefined
  readonly leftMounts: readonly { readonly source: string; readonly target: string }[]
  /** The directories with files that a new mount would cover. */
  readonly hiddenPaths: readonly string[]
  /** A host directory whose node the service may leave. */
  readonly leftDirectory: { readonly node: string; readonly source: string } | undefined
  /** The volumes that get another `device` or file server. */
  readonly changedDevices: readonly string[]
  readonly remedy: SeparationRemedy | undefined
}

/** How the user can keep the data. */
export type SeparationRemedy =
  | { readonly action: 'upgrade-database' }
  | { readonly action: 'mount-volume'; readonly path: string; readonly oldVolume: string }
  | { readonly action: 'name-volume'; readonly newVolume: string; readonly oldVolume: string }

function describeSeparation(separation: DataSeparation): string {
  const { service, databaseLoss, leftMounts, hiddenPaths, leftDirectory, changedDevices, remedy } = separation
  const losses: string[] = []
  if (databaseLoss !== undefined) losses.push(`the database ${service} ${databaseLoss}`)
  if (changedDevices.length > 0)
    losses.push(`${service} would get another device for ${changedDevices.join(', ')}, and the files do not follow`)
  if (leftMounts.length > 0) {
    const files = leftMounts.map(({ source, target }) => `the files of ${source} in ${target}`)
    losses.push(`${service} would no longer have ${files.join(', ')}`)
  }
  for (const path of hiddenPaths) losses.push(`a new mount of ${service} would hide the files in ${path}`)
  if (leftDirectory !== undefined) {
    const { node, source } = leftDirectory
    losses.push(`${service} could leave node ${node} and its files in ${source}, unless a constraint keeps it there`)
  }
  const problem = `${losses.join('; ')}. The files stay there, but nothing copies them to the new place`
  return remedy === undefined ? problem : `${problem}. ${describeRemedy(remedy)}`
}

function describeRemedy(remedy: SeparationRemedy): string {
  switch (remedy.action) {
    case 'upgrade-database':
      return 'To take the data to a new major version of PostgreSQL, do not confirm this, but add --upgrade-database'
    case 'mount-volume':
      return `To keep them, mount a volume at ${remedy.path} that has the key "name: ${remedy.oldVolume}"`
    case 'name-volume':
      return `To keep them, give the volume ${remedy.newVolume} the key "name: ${remedy.oldVolume}"`
  }
}

export const VOLUME_EFFECTS = {
  'other-data': defineEffect<DataSeparation>({
    risk: 'wrong-files',
    when: 'an edit [leaves the data of a service behind](../guides/databases.md#when-an-edit-would-leave-the-data-behind)',
    id: ({ service }) => `other-data:${service}`,
    describe: describeSeparation,
  }),

  'left-files': defineEffect<{ stack: string; service: string; isDatabase: boolean; runningRelease: number }>({
    risk: 'remaining-data',
    describe: ({ stack, service, isDatabase, runningRelease }) => {
      const command = `essaim stack rollback ${isDatabase ? '--older-databases ' : ''}${stack} ${runningRelease}`
      return `the files that ${service} leaves stay where they are; "${command}" returns to them`
    },
  }),

  'anonymous-data': defineEffect<{ service: string; paths: readonly string[]; reason: string }>({
    risk: 'data-loss',
    when: "the files in a running task's anonymous volume cannot be kept",
    id: ({ service }) => `anonymous-data:${service}`,
    describe: ({ service, paths, reason }) =>
      `${service} would lose its present files in ${paths.join(', ')}, because ${reason}`,
  }),

  'too-many-image-volumes': defineEffect<{ service: string; limit: number; keptPaths: readonly string[] }>({
    risk: 'weaker-protection',
    describe: ({ service, limit, keptPaths }) =>
      `${service} keeps only ${limit} volumes of its image; ` +
      `each update empties any after ${keptPaths.at(-1)}, unless its file lists them`,
  }),

  /** Consent does not cover the reason: it may mention free disk space, which differs on a retry. */
  stranded: defineEffect<{ service: string; reason: string; constraints: readonly string[] }>({
    risk: 'outage',
    when: 'a service moves to a node where its volume cannot follow',
    id: ({ service }) => `stranded:${service}`,
    consentCovers: ({ constraints }) => constraints,
    describe: ({ service, reason }) => `${service} would be down, because ${reason}`,
  }),

  'move-with-job': defineEffect<{ service: string; job: string }>({
    risk: 'unsafe-start',
    when: 'a service changes while a volume that it shares with a job must move',
    describe: ({ service, job }) =>
      `${service} and the job ${job} share a volume that must move to another node; ` +
      'deploy the new constraints first, without other changes',
  }),

  /** New constraints exclude nodes that have replicas of a volume. */
  'lost-replicas': defineEffect<{
    volume: string
    excludedNodes: readonly string[]
    remaining: number
    desired: number
  }>({
    risk: 'weaker-protection',
    describe: ({ volume, excludedNodes, remaining, desired }) =>
      `volume ${volume} loses protection: the constraints exclude ${excludedNodes.join(' and ')}, ` +
      `and leave nodes for ${remaining} of its ${desired} replicas`,
  }),

  'replace-data': defineEffect<{
    stack: string
    source: string
    volumes: readonly string[]
    volumeIds: readonly string[]
  }>({
    risk: 'data-loss',
    when: '`--data-from` replaces existing volumes',
    id: ({ stack }) => `replace-data:${stack}`,
    consentCovers: ({ source, volumeIds }) => [source, ...volumeIds.toSorted()],
    describe: ({ stack, source, volumes }) =>
      `the data of ${stack} in ${volumes.toSorted().join(', ')} would be replaced by a copy of ${source}'s`,
  }),

  'shared-data': defineEffect<{ stack: string; source: string; places: readonly string[] }>({
    risk: 'data-loss',
    when: "a [staging copy](../guides/releases.md#make-a-staging-copy) writes to the original's data",
    id: ({ source }) => `shared-data:${source}`,
    describe: ({ stack, source, places }) =>
      `${stack} would write to ${places.join(' and ')}, as ${source} does. That is the real data, not a copy`,
  }),

  'other-hostname': defineEffect<{ service: string; hostname: string }>({
    risk: 'wrong-files',
    when: 'a renamed RabbitMQ would not find its queues',
    id: ({ service }) => `other-hostname:${service}`,
    describe: ({ service, hostname }) =>
      `${service} would start without its queues and users, because RabbitMQ finds them by its hostname; to keep them, give it hostname: "${hostname}"`,
  }),

  'copy-with-other-hostname': defineEffect<{ service: string; hostname: string }>({
    risk: 'not-applied',
    describe: ({ service, hostname }) =>
      `${service} ignores the copied queues and users, because RabbitMQ finds them by its hostname; to use them, give it hostname: "${hostname}"`,
  }),

  'uncopied-volume': defineEffect<{ volume: string; source: string }>({
    risk: 'not-applied',
    describe: ({ volume, source }) =>
      `volume ${volume} gets no copy, because ${source} has no such volume that the cluster manages`,
  }),

  /** `subject` is a volume or a host directory, such as "volume shop_db". */
  'skipped-restore-point': defineEffect<{ subject: string; reason: string }>({
    risk: 'weaker-protection',
    describe: ({ subject, reason }) => `${subject} gets no restore point, because ${reason}`,
  }),

  'no-restore-point': defineEffect<{ subject: string; reason: string; label: string }>({
    risk: 'unsafe-start',
    when: 'a label requires a [restore point](../guides/undo.md#which-releases-make-a-restore-point) that cannot be made',
    describe: ({ subject, reason, label }) =>
      `the label ${label} requires a restore point of ${subject}, but ${reason}`,
  }),

  'no-space-for-point': defineEffect<{ volume: string; moment: string; reason: string }>({
    risk: 'data-loss',
    when: 'the restore point before a migration or a new database image does not fit on the disk',
    id: ({ volume }) => `no-space-for-point:${volume}`,
    consentCovers: ({ volume, moment }) => [volume, moment],
    describe: ({ volume, moment, reason }) =>
      `volume ${volume} gets no restore point ${moment}, because ${reason}. "rollback --data" could not undo this release`,
  }),

  'earlier-point': defineEffect<{ volume: string; id: string; release: number; age: string }>({
    risk: 'data-loss',
    when: '`rollback --data` must use an earlier restore point, because the release got none',
    id: ({ volume }) => `earlier-point:${volume}`,
    describe: ({ volume, id, release, age }) =>
      `release ${release} has no usable restore point of ${volume}, so the volume would return to the point ${id}, ` +
      `from ${age} before that release; "--keep ${volume}" leaves it as it is`,
  }),

  'unrestored-data': defineEffect<{ source: string; reason: string | undefined }>({
    risk: 'not-applied',
    describe: ({ source, reason }) => {
      const because = reason === undefined ? '' : `, because ${reason}`
      return `the data in ${source} stays as it is now${because}`
    },
  }),

  'stop-for-restore': defineEffect<{ services: readonly string[] }>({
    risk: 'interruption',
    describe: ({ services }) => `these services stop for the exchange: ${services.join(', ')}`,
  }),

  /** A rollback leaves data that another version of the code has migrated. */
  'remaining-migration': defineEffect<{ run: string; completed: boolean }>({
    risk: 'remaining-data',
    describe: ({ run, completed }) =>
      completed
        ? `the migration ${run} stays in place`
        : `the migration ${run} has not completed, but may have written; that stays in place`,
  }),

  'missing-migration': defineEffect<{ run: string }>({
    risk: 'remaining-data',
    describe: ({ run }) => `the restored data lacks the migration ${run}, which a rollback does not run`,
  }),

  'remaining-writes': defineEffect<{ failedRelease: number }>({
    risk: 'remaining-data',
    describe: ({ failedRelease }) => `what the failed release ${failedRelease} has written stays in place`,
  }),

  /** The data stays, although restore points could return it to its state before the release `undone`. */
  'restorable-data': defineEffect<{ stack: string; target: number; undone: number }>({
    risk: 'remaining-data',
    describe: ({ stack, target, undone }) =>
      `only if the data is damaged: "essaim stack rollback --data ${stack} ${target}" takes it back ` +
      `to before release ${undone}, and discards all that your users have written since`,
  }),

  /** The same for the writes of earlier failed releases. `target` is the last complete release before them. */
  'restorable-earlier-data': defineEffect<{ stack: string; target: number }>({
    risk: 'remaining-data',
    describe: ({ stack, target }) =>
      `only if that has done damage too: "essaim stack rollback --data ${stack} ${target}" goes further back, ` +
      'and also drops all that was written since',
  }),
}
