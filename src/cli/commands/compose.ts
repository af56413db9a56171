/** The commands `essaim compose …`: Docker Compose's command line, as a thin layer over `essaim stack`. */
import type { GroupSpec } from '../command.ts'
import { PROJECT_FLAGS } from '../compose/project.ts'
import { stop } from '../compose/stop.ts'

const compose: GroupSpec = {
  name: 'compose',
  help: "Manage a project's stack with the commands of Docker Compose",
  options: PROJECT_FLAGS,
  commands: [stop],
}

export default [compose]
