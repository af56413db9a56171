/** A bug that cannot be put back any more would only be noticed in the next long run. */
import { readFileSync } from 'node:fs'
import { test } from 'node:test'
import { edited } from '../../kit/edited-source.ts'
import { OLD_BUGS } from '../../kit/old-bugs.ts'
import { REPLICATION_PLANTS } from '../../sim/replication-plants.ts'
import { VOLUME_PLANTS } from '../../sim/volume-plants.ts'

for (const [name, edits] of Object.entries({ ...OLD_BUGS, ...VOLUME_PLANTS, ...REPLICATION_PLANTS })) {
  test(`the bug ${name} still fits the source`, () => {
    for (const edit of edits) edited(readFileSync(new URL(`../../../${edit.file}`, import.meta.url), 'utf8'), edit)
  })
}
