/**
 * Formats the messages that explain why a database server is not started, and how to fix that. Each message begins with
 * the problem, because `docker service ps` shows only the first 30 characters.
 */
import type { DataPlace, Task } from '../../../proto/gen/objects.ts'
import { SELF_UPGRADE_LABEL } from '../../shared/releases/database-upgrades.ts'
import { STACK_LABEL } from '../../shared/base/stack-labels.ts'
import { locateDirectory } from '../../shared/service-spec/data-mounts.ts'

/**
 * Formats the message for a server that would not find the database of its slot.
 *
 * @param paths the server's data directories, as paths in its container
 */
export function formatMissingDatabase(task: Task, earlier: DataPlace, paths: readonly string[]): string {
  const isElsewhere = earlier.source.startsWith('/') && earlier.nodeId !== task.nodeId
  const isSamePlace =
    paths.includes(earlier.path) && locateDirectory(task.spec, earlier.path)?.mount.source === earlier.source
  const place = `${earlier.source}${isElsewhere ? ' of another node' : ''}, at ${earlier.path}`
  const ofSamePlace = isElsewhere
    ? 'bring that node back, or copy the directory'
    : 'if its disk is not mounted, mount it; after a restore, deploy the version of that time'
  return (
    `database not found in ${paths[0] ?? earlier.path}: it was in ${place}; ` +
    `${isSamePlace ? ofSamePlace : 'correct the mount or the directory'}; ` +
    `to start empty, ${formatConsent(task)}`
  )
}

export function formatOtherCopy(task: Task, { source }: DataPlace): string {
  return (
    `database may be outdated: it last ran in ${source} of another node; bring that node back; ` +
    `to use the files of this node, ${formatConsent(task)}`
  )
}

function formatConsent({ serviceAnnotations }: Task): string {
  const { name = '', labels = {} } = serviceAnnotations ?? {}
  const inRelease = STACK_LABEL in labels ? 'add essaim.volume.move=empty to its deploy.labels, or ' : ''
  return `${inRelease}run "essaim service update --label-add essaim.volume.move=empty ${name}"`
}

/**
 * Formats the message for data files of another major version of PostgreSQL.
 *
 * @param files the location and major version of the files; `program` is the major version of the image's server
 */
export function formatOtherVersion(
  files: Pick<DataPlace, 'source' | 'version'> & { readonly program: string },
): string {
  const { source, version, program } = files
  const problem = `PostgreSQL ${program} cannot open the files of version ${version} in ${source}`
  if (Number(program) < Number(version))
    return `${problem}; keep version ${version}, or return to the older data with "essaim stack rollback --data"`
  return (
    `${problem}; upgrade them with "essaim stack deploy --upgrade-database", or for a stack from git with ` +
    `"essaim stack update --redeploy --upgrade-database"; an image that does this itself needs the label ${SELF_UPGRADE_LABEL}=true`
  )
}
