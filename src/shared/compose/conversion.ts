/** The state shared by the steps that convert a project to a release. */
import type { DataCheck } from '../api-types/releases.ts'
import type { UntrackedChoice } from '../api-types/seeds.ts'
import type { ReleaseEffect } from '../risks/index.ts'
import type { ComposeFile } from './load.ts'
import type { RunningService } from './running.ts'
import type { ComposeService } from './schema.ts'

/** A directory with files for which the user has not chosen yet. */
export interface UntrackedFiles {
  /** As `ProjectDirectory.name`. */
  readonly name: string
  readonly path: string
  /** Says what was found. */
  readonly text: string
  readonly choices: readonly { readonly choice: UntrackedChoice; readonly effect: string }[]
}

/** A git repository, with absolute paths. */
export interface GitRepository {
  readonly top: string
  /** The patterns that apply besides those of `.gitignore` files, in the same format. */
  readonly excludes: string
  /** Returns those that are not checked out. It may have to look at each tracked file. */
  readonly listSubmodules: () => readonly string[]
}

export interface Conversion {
  readonly stack: string
  readonly file: ComposeFile
  /** The enabled services as they were written, by their name in the file. */
  readonly services: ReadonlyMap<string, ComposeService>
  /** The stack's services in the cluster, by their name in the file. It may no longer have some of them. */
  readonly running: ReadonlyMap<string, RunningService>
  /** The services of the stack's earlier releases. */
  readonly earlier: readonly RunningService[]
  /** The names of the stack's volumes in the cluster. */
  readonly volumes: readonly string[]
  /** See `StackSpecs`. */
  readonly filledVolumes: readonly string[]
  /**
   * Says whether git tracks the file at an absolute path, or a file below it.
   * @throws failed-precondition `git-failed`
   */
  readonly isTracked: (path: string) => boolean
  /** Returns the repository around an absolute path, if there is one. */
  readonly findRepository: (path: string) => GitRepository | undefined
  readonly untracked: {
    /** The choice that the user has made in this deployment for all directories that are not named. */
    readonly otherwise: UntrackedChoice | undefined
    /** Returns the choice that the user has made for the directory at this absolute path in this deployment. */
    findNamed(path: string): UntrackedChoice | undefined
    ask(question: UntrackedFiles): UntrackedChoice | undefined
  }
  readonly keepsMissingFiles: boolean
  /** See `ReleaseInput`. */
  readonly findEarlierDockerfile: (service: string) => string | undefined
  /** See `StackSpecs.WholeContexts`. */
  readonly wholeContexts: readonly string[] | undefined
  /** Records why the project cannot be deployed, and the edit that helps. The user gets all reasons together. */
  readonly refuse: (place: string, text: string) => void
  /**
   * Returns false if the previous deployment has had the same value at this place, and so has remarked on it.
   * @param hasSameEffect decides about an unchanged line with a variable, whose earlier value is unknown. The running
   * service may show that the remark applied before. Default: false
   */
  readonly isNew: (place: string, hasSameEffect?: boolean) => boolean
  /**
   * Records a remark about how a key is written, if that `isNew`. For what happens to files, data or services, use
   * `report`.
   */
  readonly warn: (place: string, text: string, hasSameEffect?: boolean) => void
  /** Records what becomes of a path of the project. All paths with the same text share one line of the warnings. */
  readonly notePath: (text: string, path: string) => void
  /** Records a check that only the nodes can perform. */
  readonly check: (place: string, kind: DataCheck['Kind'], name: string) => void
  /**
   * Records an effect that only the client can see. The table of risks decides about it.
   * @param place gives a warning its file and line. A question has none, because its token must fit every checkout.
   */
  readonly report: (effect: ReleaseEffect, place?: string) => void
}
