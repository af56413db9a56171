/** The inputs of a migration plan. */
import type { Service } from '../../../shared/api-types/swarm.ts'
import type { SwarmVolume } from '../../../shared/api-types/volumes.ts'
import type { NamedMachine, DataMeasurement, OldService, DockerSurvey } from '../model.ts'

/** The state of the new cluster. */
export interface Destination {
  readonly nodes: readonly NamedMachine[]
  readonly services: readonly Service[]
  readonly volumes: readonly SwarmVolume[]
  readonly networks: readonly { readonly Name: string; readonly isUsed: boolean; readonly isInternal: boolean }[]
  /** As `secret NAME` and `config NAME`. */
  readonly files: readonly string[]
}

/** How requests reach the services, before and after the move. */
export interface RoutingFacts {
  /** The Traefik whose settings are imported. */
  readonly traefik?: { readonly name: string; readonly values: Readonly<Record<string, string>> } | undefined
  readonly isIngressEnabled: boolean
  readonly ingressPorts: { readonly http: number; readonly https: number }
  /** The working middlewares that the cluster has from earlier imports. */
  readonly importedMiddlewares: readonly string[]
}

export interface MigrationInput {
  readonly survey: DockerSurvey
  readonly destination: Destination
  /** Empty for all that have not moved yet. */
  readonly names: readonly string[]
  readonly moved: readonly string[]
  /**
   * The objects that earlier runs have created in the new cluster: the `targetKey` of copies, and the old ids of files.
   */
  readonly owned: readonly string[]
  /** By `sourceKey`. Without them, the plan lists all data that may have to be copied. */
  readonly measurements?: ReadonlyMap<string, DataMeasurement>
  /** As `OLD=NEW`. */
  readonly nodePairs: readonly string[]
  readonly copiesDirectories: boolean
  /** Names and paths for which the user vouches: the new cluster has the required data. */
  readonly kept: readonly string[]
  /** The values of `--confirm`. */
  readonly confirmed: readonly string[]
  /** Missing if no route moves, and until Traefik has been read. */
  readonly routing?: RoutingFacts | undefined
}

export interface Planning extends MigrationInput {
  readonly leaving: readonly OldService[]
  readonly note: (text: string) => void
  readonly refuse: (text: string) => void
  /** Refuses, unless the user has given the token for all such differences. */
  readonly ask: (text: string) => void
}
