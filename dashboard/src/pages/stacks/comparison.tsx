/** The differences between two releases. */
import type { Release, ReleaseChange, ReleaseContent } from '../../../../src/shared/api-types/releases.ts'
import { compareSpecs } from '../../../../src/shared/compose/spec-changes.ts'
import { Loaded } from '../../ui/index.ts'
import { Changes } from './changes.tsx'
import { useContent } from './data.ts'

function compare(from: ReleaseContent, to: ReleaseContent): ReleaseChange[] {
  const byName = ({ Specs }: ReleaseContent) => new Map(Specs.map((spec) => [String(spec['Name']), spec]))
  const before = byName(from)
  const after = byName(to)
  return [...new Set([...after.keys(), ...before.keys()])].flatMap((Name): ReleaseChange[] => {
    const old = before.get(Name)
    const next = after.get(Name)
    if (old === undefined || next === undefined) return [{ Action: old ? 'remove' : 'create', Kind: 'service', Name }]
    const Fields = compareSpecs(old, next, new Map()).map(({ field, before, after }) => ({
      Field: field,
      ...(before !== undefined && { Before: before }),
      ...(after !== undefined && { After: after }),
    }))
    return Fields.length === 0 ? [] : [{ Action: 'update', Kind: 'service', Name, Fields }]
  })
}

export function Comparison({ from, to }: { readonly from: Release; readonly to: Release }) {
  const before = useContent(from)
  const after = useContent(to)
  const show = (old: ReleaseContent, next: ReleaseContent) => {
    const changes = compare(old, next)
    return changes.length === 0 ? <p class="muted">Both have the same services.</p> : <Changes changes={changes} />
  }
  return <Loaded live={before}>{(old) => <Loaded live={after}>{(next) => show(old, next)}</Loaded>}</Loaded>
}
