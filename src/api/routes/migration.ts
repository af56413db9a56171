/**
 * `GET /migration/programs` (Essaim only): a compressed archive with some programs of this node and their libraries.
 * `essaim migrate` makes the image of its helpers from it, so it needs no registry, and no programs on the client.
 */
import { runProgram } from '../../shared/base/program.ts'
import type { ApiRoute } from '../route.ts'
import { ownRoute } from '../own-route.ts'

const PROGRAMS = 'bash cat chroot comm cut date du find rsync sed sleep sort stat sync touch xargs'.split(' ')
/** ldd prints the path of each program, and those of its libraries. */
const PACK = `files=$(for name; do type -P "$name" || { echo "$name is not installed" >&2; exit 1; }; done)
  ldd $files | grep -o '/[^ :]*' | sort -u |
    tar --create --dereference --hard-dereference --no-recursion --files-from - /tmp | gzip -1 | base64`
const TIMEOUT_MS = 120_000

export const migrationRoute: ApiRoute = ownRoute('GET /migration/programs', async (ctx) => {
  const env = { PATH: '/usr/sbin:/usr/bin:/sbin:/bin' }
  const args = ['-eo', 'pipefail', '-c', PACK, 'bash', ...PROGRAMS]
  const { stdout } = await runProgram('bash', args, { env, timeoutMs: TIMEOUT_MS, signal: ctx.signal })
  return Buffer.from(stdout, 'base64')
})
