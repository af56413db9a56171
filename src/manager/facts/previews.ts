/** Tells previews from other stacks. A preview runs another branch of a stack's repository, with disposable data. */
import type { GitSource } from '../../../proto/gen/objects.ts'
import type { ReadView } from '../store/contract.ts'

/**
 * Returns the repository that has created a preview, or undefined if the stack is no preview. The `id` of the result
 * is the name of the stack that the preview belongs to.
 */
export function findPreviewSource(view: ReadView, stack: string): GitSource | undefined {
  // The store indexes a repository by the names of its previews.
  return view.byName('gitSource', stack)[0]
}

export const isPreview = (view: ReadView, stack: string): boolean => findPreviewSource(view, stack) !== undefined
