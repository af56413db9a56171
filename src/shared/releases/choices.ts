/**
 * The flags that apply to one release only. A request lists them in `Confirmed`, without their dashes, so that they
 * also reach the next release of a stack that follows a repository. They accept no risk.
 */
import { UPGRADE_DATABASE } from './database-upgrades.ts'

/** Takes the current version of each image and base image. */
export const PULL = 'pull'

/** Verifies only the health of the new tasks, and not their responses. */
export const SKIP_TRAFFIC_CHECK = 'skip-traffic-check'

export const RELEASE_CHOICES: readonly string[] = [UPGRADE_DATABASE, PULL, SKIP_TRAFFIC_CHECK]

/** Returns the flags that stand for the choices in a `Confirmed` list. */
export const toChoiceFlags = (confirmed: readonly string[]): readonly string[] =>
  RELEASE_CHOICES.filter((choice) => confirmed.includes(choice)).map((choice) => `--${choice}`)

/** The standing consent for a release to start the services that are stopped. */
export const START_STOPPED = 'start-stopped'
