/** The refusal of an outdated `essaim` command. Refuse one only where it would misbehave. */
import { failedPrecondition } from '../base/errors.ts'

export const clientTooOld = (problem: string): Error =>
  failedPrecondition('client-too-old', `${problem}; try again with the cluster's version of essaim`)
