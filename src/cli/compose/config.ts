/** `essaim compose config`. It needs no cluster, and never shows a stack's stored variables. */
import { Readable } from 'node:stream'
import { invalidArgument } from '../../shared/base/errors.ts'
import { chooseWithoutStack } from '../../shared/compose/file-choice.ts'
import { escapeDollars, interpolateTree } from '../../shared/compose/interpolate.ts'
import { withJobsApart } from '../../shared/compose/job-section.ts'
import { mergeComposeFiles, parseMergedFiles, type ComposeFile } from '../../shared/compose/load.ts'
import { formatYaml, longForm } from '../../shared/compose/long-form.ts'
import { networksOf } from '../../shared/compose/names.ts'
import { selectEnabled } from '../../shared/compose/profiles.ts'
import { enableServices, listWithDependencies, requireService } from '../../shared/compose/selection.ts'
import { tree, type Tree } from '../../shared/compose/values.ts'
import type { Cli, CommandSpec, OptionValues } from '../command.ts'
import { writeOutput } from '../output-file.ts'
import { toLines } from '../output/releases.ts'
import { nameProject, readProjectSource } from './project.ts'

const FORMATS = ['yaml', 'json']

export const config: CommandSpec = {
  name: 'config',
  arguments: '[service...]',
  help: 'Print the merged Compose files, with the local variables',
  options: [
    { flags: '--environment', help: 'Print the variables that interpolation uses' },
    { flags: '--format <string>', choices: FORMATS, default: 'yaml', help: 'Format of the output ("yaml", "json")' },
    { flags: '--images', help: 'Print the names of the images' },
    { flags: '--networks', help: 'Print the names of the networks' },
    { flags: '--no-interpolate', help: 'Print the whole project with its variables as they are written' },
    { flags: '-o, --output <file>', help: 'Write to a file instead of standard output' },
    { flags: '--profiles', help: 'Print the names of the profiles' },
    { flags: '-q, --quiet', help: 'Only check the files, as far as that needs no cluster' },
    { flags: '--services', help: 'Print the names of the services' },
    { flags: '--volumes', help: 'Print the names of the volumes' },
  ],
  unsupported: {
    '--hash': '"essaim stack diff" shows which services would change',
    '--resolve-image-digests': '"essaim stack export" prints the running stack',
    '--variables': '"essaim stack env ls" lists the variables of a stack',
  },
  async run(cli, names, options) {
    const { format, output, quiet } = options
    if (!FORMATS.includes(String(format)))
      throw invalidArgument('flag', `unknown format "${String(format)}": use ${FORMATS.join(' or ')}`)
    const text = await render(cli, names, options)
    if (quiet === true) return 0
    if (typeof output === 'string') await writeOutput(Readable.from([text]), output)
    else cli.stdout.write(text)
    return 0
  },
}

async function render(cli: Cli, names: readonly string[], options: OptionValues): Promise<string> {
  const given = await readProjectSource(cli, options)
  const chosen = given.paths.length === 0 ? chooseWithoutStack(given) : undefined
  const { stack, source } = nameProject({ ...given, chosen }, options)
  const list = Object.entries(LISTS).find(([flag]) => options[flag] === true)?.[1]
  const skipInterpolation = options['interpolate'] === false && list === undefined
  if (skipInterpolation && names.length > 0)
    throw invalidArgument('flag', '--no-interpolate prints the whole project, so it takes no services')
  const merged = mergeComposeFiles(source.paths, { ...source, stack, skipInterpolation })
  cli.stderr.write(toLines(merged.warnings))
  const format = (content: Tree): string => {
    const named = { name: stack, ...content }
    return options['format'] === 'json' ? `${JSON.stringify(named, undefined, 2)}\n` : formatYaml(named)
  }
  if (skipInterpolation) return format(withJobsApart(merged.tree))

  const whole = parseMergedFiles(merged)
  if (options['quiet'] === true) {
    // These checks load the codecs of the stored objects, which no other command needs.
    const { checkRelease } = await import('./check-release.ts')
    checkRelease(enableServices(whole, names), stack)
  }
  const file = options['profiles'] === true ? whole : withSelectedServices(whole, names)
  if (list !== undefined) return toLines([...new Set(list(file, stack))].sort())
  return format(tree(interpolateTree(longForm(file), escapeDollars)))
}

/** Keeps the named services with their dependencies, or else those of the active profiles. */
function withSelectedServices(file: ComposeFile, names: readonly string[]): ComposeFile {
  for (const name of names) requireService(file, name)
  const keys = names.length > 0 ? listWithDependencies(file, names) : selectEnabled(file.project, file.environment)
  const isSelected = ([key]: readonly [string, unknown]): boolean => keys.has(key)
  const written = Object.entries(tree(file.tree['services'])).filter(isSelected)
  return {
    ...file,
    tree: { ...file.tree, services: Object.fromEntries(written) },
    project: { ...file.project, services: new Map([...file.project.services].filter(isSelected)) },
  }
}

/** The flags that print a list instead of the project. As in Compose, unused networks and volumes are left out. */
const LISTS: Readonly<Record<string, (file: ComposeFile, stack: string) => readonly string[]>> = {
  services: ({ project }) => [...project.services.keys()],
  images: ({ project }, stack) => [...project.services].map(([key, { image }]) => image ?? `${stack}-${key}`),
  profiles: ({ project }) => [...project.services.values()].flatMap(({ profiles = [] }) => profiles),
  environment: ({ environment }) => Object.entries(environment).map(([name, value = '']) => `${name}=${value}`),
  networks({ project }) {
    const attached = [...project.services.values()].filter((service) => service.network_mode === undefined)
    return attached.flatMap((service) => [...networksOf(service).keys()])
  },
  volumes({ project }) {
    const mounts = [...project.services.values()].flatMap(({ volumes = [] }) => volumes)
    return [...project.volumes.keys()].filter((key) => mounts.some(({ source }) => source === key))
  },
}
