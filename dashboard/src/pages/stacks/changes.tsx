/** The list of what a release changes. */
import type { ReleaseChange } from '../../../../src/shared/api-types/releases.ts'

const VERBS = { create: 'Create', update: 'Update', remove: 'Remove', run: 'Run' }

export function Changes({ changes }: { readonly changes: readonly ReleaseChange[] }) {
  return (
    <ul class="changes" aria-label="Changes">
      {changes.map(({ Action, Kind, Name, Effect, Fields = [] }) => (
        <li key={`${Action} ${Kind} ${Name}`}>
          <p>
            <span class={`change-verb ${Action}`}>{VERBS[Action]}</span> {Kind} <strong>{Name}</strong>
            {Effect && <span class="muted"> · {Effect}</span>}
          </p>
          {Fields.map(({ Field, Before, After }) => (
            <p key={Field} class="change-field mono">
              <span>{Field}</span>
              <span>
                {Before !== undefined && <del>{Before}</del>} {Before === undefined ? '+' : '→'}{' '}
                {After === undefined ? 'removed' : <ins>{After}</ins>}
              </span>
            </p>
          ))}
        </li>
      ))}
    </ul>
  )
}
