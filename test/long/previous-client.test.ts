/** The `essaim` command of the previous release works with this build, and all that it sends is still declared. */
// Needs: restic
import { buildPrevious } from '../kit/previous-build.ts'

process.env['ESSAIM_TEST_CLIENT'] = buildPrevious()
await import('../e2e/own-routes.test.ts')
