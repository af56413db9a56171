/** What a plan is made from. */
import type { Service } from '../../../shared/api-types/swarm.ts'
import type { SwarmVolume } from '../../../shared/api-types/volumes.ts'
import type { NamedMachine, DataMeasurement, OldService, DockerSurvey } from '../model.ts'

/** What the new cluster has. */
export interface Destination {
  readonly nodes: readonly NamedMachine[]
  readonly services: readonly Service[]
  readonly volumes: readonly SwarmVolume[]
  readonly networks: readonly { readonly Name: string; readonly isUsed: boolean }[]
  /** As `secret NAME` and `config NAME`. */
  readonly files: readonly string[]
}

export interface MigrationInput {
  readonly survey: DockerSurvey
  readonly destination: Destination
  /** Empty for all that have not moved yet. */
  readonly names: readonly string[]
  readonly moved: readonly string[]
  /** What earlier runs have created in the new cluster: the `targetKey` of copies, and the old ids of files. */
  readonly owned: readonly string[]
  /** By `sourceKey`. Without them, the plan lists all data that may have to be copied. */
  readonly measurements?: ReadonlyMap<string, DataMeasurement>
  /** As `OLD=NEW`. */
  readonly nodePairs: readonly string[]
  readonly copiesFolders: boolean
  /** Names and paths for which the user vouches: the new cluster has what is needed. */
  readonly kept: readonly string[]
}

export interface Planning extends MigrationInput {
  readonly leaving: readonly OldService[]
  readonly note: (text: string) => void
  readonly refuse: (text: string) => void
}
