/** The results that a release's steps return to the loop. */
import type { ReleaseCause } from '../../../shared/causes/releases.ts'

/** The decision that a release cannot go on. */
export interface ReleaseVerdict {
  readonly cause: ReleaseCause
  /** The service whose step has failed; '' if no single service is to blame. */
  readonly service: string
}

export type StepResult =
  /** The step has changed at most the release itself, so the other steps get their turn. */
  | { readonly kind: 'continue' }
  /** The step has changed another object, so the transaction has no room for another step's change. */
  | { readonly kind: 'wrote' }
  | ({ readonly kind: 'failed' } & ReleaseVerdict)

export const CONTINUE = { kind: 'continue' } as const
export const WROTE = { kind: 'wrote' } as const

export const failed = (cause: ReleaseCause, service = ''): StepResult => ({ kind: 'failed', cause, service })
