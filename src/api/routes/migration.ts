/**
 * `GET /migration/programs` (Essaim only): a compressed archive with some programs of this node and their libraries.
 * `essaim migrate` makes the image of its helpers from it, so it needs no registry, and no programs on the client.
 */
import { packHostPrograms } from '../../runtime/image/host-programs.ts'
import type { ApiRoute } from '../route.ts'
import { ownRoute } from '../own-route.ts'

const PROGRAMS = 'bash cat chroot comm cut date du find rsync sed sleep sort stat sync touch xargs'.split(' ')

export const migrationRoute: ApiRoute = ownRoute('GET /migration/programs', ({ signal }) =>
  packHostPrograms(PROGRAMS, signal),
)
