/** Formats plans and releases. Other users and containers have written their texts, so each line is made harmless. */
import {
  describeStep,
  formatSubject,
  formatUser,
  isRollingBack,
  summarizeChanges,
} from '../../shared/api-types/release-texts.ts'
import type {
  Release,
  ReleaseChange,
  ReleaseQuestion,
  ReleaseFieldChange,
  ReleaseStep,
} from '../../shared/api-types/releases.ts'
import { formatLocalTime } from './history.ts'
import type { Fields } from './listing.ts'
import { NO_PAINT } from './style.ts'
import { toPlainText } from '../../shared/base/safe-text.ts'
import { formatRiskLines } from '../../shared/risks/group.ts'

export const toLines = (lines: readonly string[]): string => lines.map((line) => `${toPlainText(line)}\n`).join('')

/** Returns a heading for each risk, followed by a list of what would happen. */
export function formatQuestions(questions: readonly ReleaseQuestion[]): string {
  return toLines(formatRiskLines(questions))
}

const SIGNS = { create: '+', update: '~', remove: '-', run: '>' }
const COLOURS = { create: 'green', update: 'yellow', remove: 'red', run: 'cyan' } as const

/** A change of a stack, or of the cluster's settings. */
export type ShownChange = Omit<ReleaseChange, 'Kind'> & { readonly Kind: string }

export function formatChanges(changes: readonly ShownChange[], paint = NO_PAINT): string {
  const blocks = changes.map(({ Action, Kind, Name, Effect, Fields = [] }) => {
    const subject = `${Kind} ${Name}${Effect === undefined ? '' : ` (${Effect})`}`
    return `${paint(COLOURS[Action], SIGNS[Action])} ${toLines([subject, ...Fields.map(formatField)])}`
  })
  return blocks.join('')
}

function formatField({ Field, Before, After }: ReleaseFieldChange): string {
  if (Before !== undefined && After !== undefined) return `    ~ ${Field}: ${Before} -> ${After}`
  return `    ${Before === undefined ? '+' : '-'} ${Field}: ${Before ?? After ?? ''}`
}

export function formatStep(step: ReleaseStep, all: readonly ReleaseStep[]): string {
  const { State, Progress } = step
  const details = State === 'running' ? (Progress ?? 'started') : [State, Progress].filter(Boolean).join(', ')
  return `${describeStep(step, all)}: ${details}`
}

/** Describes a release in the state `reverting`. */
export function describeRollback(release: Release): string {
  return `${isRollingBack(release) ? 'Rolling back' : 'Ending the release'}: ${release.Error ?? 'it was cancelled'}`
}

export const HISTORY_COLUMNS = '{{.Number}}\t{{.Created}}\t{{.User}}\t{{.Commit}}\t{{.Changes}}\t{{.Result}}'
/** For a stack whose releases know their commits. */
export const SUBJECT_COLUMNS = '\t{{.Author}}\t{{.Subject}}'

export const HISTORY_FIELDS: Fields<Release> = {
  Number: ['NUMBER', ({ Number }) => String(Number)],
  Created: ['CREATED', ({ CreatedAt }) => formatLocalTime(CreatedAt)],
  User: ['USER', formatUser],
  Commit: ['COMMIT', ({ Commit = '' }) => Commit.replace(/^([\da-f]{8})[\da-f]+/, '$1')],
  Author: ['AUTHOR', ({ CommitAuthor = '' }) => toPlainText(CommitAuthor)],
  Subject: ['SUBJECT', ({ CommitSubject = '' }) => toPlainText(CommitSubject)],
  Changes: ['CHANGES', summarizeChanges],
  Result: ['RESULT', ({ State, LostImages }) => (LostImages ? `${State}, cannot return` : State)],
  Error: ['ERROR', ({ Error = '' }) => Error],
}

/** Returns everything about one release but its logs. */
export function formatRelease(release: Release): string {
  const { Stack, Number, State, CreatedAt, User, Commit, RollbackTo, Error, Notes, Changes, Steps } = release
  const head = [
    `Release ${Number} of ${Stack}: ${State}`,
    `Created:  ${formatLocalTime(CreatedAt)}${User && ` by ${User}`}`,
    ...(Commit === undefined ? [] : [`Commit:   ${Commit} ${formatSubject(release)}`.trimEnd()]),
    ...(release.Selected === undefined ? [] : [`Only:     ${release.Selected.join(', ')}`]),
    ...(RollbackTo === undefined ? [] : [`Rollback: to release ${RollbackTo}`]),
    ...(Error === undefined ? [] : [`Error:    ${Error}`]),
    ...(release.LostImages ?? []).map((image) => `Lost:     no node and no backup has ${image}`),
    ...Notes.map((note) => `Note:     ${note}`),
  ]
  return [toLines(head), formatChanges(Changes), toLines(Steps.map((step) => formatStep(step, Steps)))]
    .filter(Boolean)
    .join('\n')
}
