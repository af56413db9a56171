/** The labels with which `essaim migrate` tells the managers what it has done. Each value is a list with commas. */

/** On a service: the constraints that keep it on the nodes of its data. */
export const ADDED_CONSTRAINTS_LABEL = 'essaim.migration.constraints'
/**
 * On a service that version 0.3.0 or earlier has migrated: the named volumes that have replaced volumes without a name,
 * each as `formatAddedVolume` writes it.
 */
export const ADDED_VOLUMES_LABEL = 'essaim.migration.volumes'
/**
 * On each service of a Compose project: the hostnames of its containers, in the order of their slots. A service that is
 * created with this label behaves as in Compose.
 */
export const HOSTNAMES_LABEL = 'essaim.migration.hostnames'
/** On the config of a journal: the stacks whose old tasks may have stopped, while the new ones may not serve yet. */
export const UNFINISHED_LABEL = 'essaim.migration.unfinished'

export const formatAddedVolume = (name = '', target = ''): string => `${name}:${target.replaceAll(',', '%2C')}`

/** Returns the labels of a service to which a migration has added these constraints and volumes. */
export function toAdditionLabels(
  constraints: readonly string[],
  volumes: readonly string[],
): Readonly<Record<string, string>> {
  return {
    ...(constraints.length > 0 && { [ADDED_CONSTRAINTS_LABEL]: constraints.join() }),
    ...(volumes.length > 0 && { [ADDED_VOLUMES_LABEL]: volumes.join() }),
  }
}
