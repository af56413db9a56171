/** The release after this one: this checkout with the next version and the next feature level. */
import { buildEdited } from './edited-source.ts'

export const NEXT_VERSION = '99.0.0'

/** Builds it in the directory, which must not exist. */
export function buildNextRelease(directory: string): void {
  buildEdited(directory, [
    { file: 'package.json', find: /"version": "[^"]+"/, put: `"version": "${NEXT_VERSION}"` },
    { file: 'src/shared/base/feature-level.ts', find: /FEATURE_LEVEL = \d+/, put: '$& + 1 ' },
  ])
}
