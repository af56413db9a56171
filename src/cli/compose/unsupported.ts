/** Advice for the commands and global flags of Docker Compose that `essaim compose` does not have. */
import type { CommandSpec } from '../command.ts'
import { toFlag } from '../flags/index.ts'
import { PROJECT_FLAGS } from './project.ts'

const DRY_RUN = { '--dry-run': '"essaim stack diff STACK" shows what "up" would change' }
const withContainer = (command: string): string => `use "essaim ${command} CONTAINER", with a name that "ps" shows`

export const UNSUPPORTED: Readonly<Record<string, string>> = {
  ...DRY_RUN,
  attach: withContainer('attach'),
  commit: 'use "essaim commit" on the node of the container',
  convert: 'use "essaim compose config"',
  create: '"up -d" creates and starts the services, and "run" also works before that',
  events: 'use "essaim events", or "essaim history" for the past',
  export: '"essaim stack export --output DIRECTORY STACK" writes the project with its data',
  images: 'use "essaim stack services STACK"',
  ls: 'use "essaim stack ls"',
  pause: 'use "essaim compose stop"',
  port: '"ps" shows the published ports, and "essaim port-forward" reaches the others',
  publish: 'it needs no cluster, so use "docker compose publish"',
  push: 'the cluster sends the images that it builds to its nodes, without a registry',
  rm: '"up -d --force-recreate" replaces containers, and "essaim service rm STACK_SERVICE" removes a service',
  scale: 'set deploy.replicas in the Compose file, or use "essaim service scale STACK_SERVICE=NUMBER"',
  stats: 'use "essaim top"',
  top: withContainer('top'),
  unpause: 'use "essaim compose start"',
  volumes: 'use "essaim volume ls"',
  wait: withContainer('wait'),
  watch: 'it is meant for development; run "up -d" after a change, or "docker compose watch" on your own machine',
}

/** Adds advice for `--dry-run`, and for global flags that stand after the command's name. */
export function withCommonAdvice(command: CommandSpec): CommandSpec {
  const flags = PROJECT_FLAGS.map(toFlag).flatMap(({ long, short }) =>
    short ? [`--${long}`, `-${short}`] : `--${long}`,
  )
  const misplaced = Object.fromEntries(flags.map((flag) => [flag, `put ${flag} before "${command.name}"`]))
  return { ...command, unsupported: { ...misplaced, ...DRY_RUN, ...command.unsupported } }
}
