/** The commands `essaim compose …`: Docker Compose's command line, as a thin layer over `essaim stack`. */
import type { GroupSpec } from '../command.ts'
import { build } from '../compose/build.ts'
import { config } from '../compose/config.ts'
import { cp } from '../compose/cp.ts'
import { down } from '../compose/down.ts'
import { exec } from '../compose/exec.ts'
import { logs } from '../compose/logs.ts'
import { PROJECT_FLAGS } from '../compose/project.ts'
import { ps } from '../compose/ps.ts'
import { pull } from '../compose/pull.ts'
import { run } from '../compose/run.ts'
import { kill, restart, start, stop } from '../compose/stops.ts'
import { UNSUPPORTED, withCommonAdvice } from '../compose/unsupported.ts'
import { up } from '../compose/up.ts'
import { version } from '../compose/version.ts'

const compose: GroupSpec = {
  name: 'compose',
  help: "Manage a project's stack with the commands of Docker Compose",
  options: PROJECT_FLAGS,
  commands: [build, config, cp, down, exec, kill, logs, ps, pull, restart, run, start, stop, up, version].map(
    withCommonAdvice,
  ),
  unsupported: UNSUPPORTED,
}

export default [compose]
