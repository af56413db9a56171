/** Errors for a corrupt log, with hints for the operator. */
import { dataLoss, failedPrecondition, type EssaimError } from '../../../shared/base/errors.ts'

const REBUILD =
  'on another manager, run "essaim node demote" and then "essaim node promote" for this node: ' +
  'it takes the state from its peers; if no other manager is left, restore the swarm from a backup'

export function corruptLog(file: string, offset: number, what: string): EssaimError {
  return dataLoss('raft-log-corrupt', `raft log ${file} is corrupt at offset ${offset}: ${what}`, {
    facts: { file, offset },
    hint: REBUILD,
  })
}

export function missingKeys(): EssaimError {
  return dataLoss('raft-keys-missing', 'the keys of the raft log are missing', { hint: REBUILD })
}

export function wrongKey(file: string): EssaimError {
  return failedPrecondition('raft-key-wrong', `raft file ${file} is encrypted with a different key`, {
    facts: { file },
    hint: 'The unlock key is wrong, or the key file of this manager belongs to other data.',
  })
}
