/** Converts directories of public Compose projects to releases, and makes the edits that the refusals name. */
import { existsSync, readdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { parse as parseToml } from 'smol-toml'
import { isMap, parseDocument } from 'yaml'
import { EssaimError } from '../../src/shared/base/errors.ts'
import { currentDirectory } from '../../src/cli/stack/directory.ts'
import type { ComposeDirectory } from '../../src/shared/compose/files.ts'
import { findComposeFiles } from '../../src/shared/compose/find.ts'
import { loadComposeFiles } from '../../src/shared/compose/load.ts'
import { toRelease, type ProjectRelease } from '../../src/shared/compose/release.ts'
import { NOTHING_RUNS } from '../../src/shared/compose/running.ts'
import { tree } from '../../src/shared/compose/values.ts'

export interface PublicProject {
  readonly directory: string
  readonly file: string
  readonly variables: Readonly<Record<string, string>>
}

/** Returns the projects in the directories of `root`. Leaves out Dokploy's templates that need files from Dokploy. */
export function listProjects(root: string): readonly PublicProject[] {
  return readdirSync(root).flatMap((name) => {
    const directory = join(root, name)
    if (!hasComposeFile(directory)) return []
    const [file = ''] = findComposeFiles({
      directory: { ...currentDirectory(), workingDir: directory },
      environment: {},
    }).files
    const path = join(directory, file)
    return /\.\.\/files\b/.test(readFileSync(path, 'utf8'))
      ? []
      : [{ directory, file: path, variables: readTemplate(directory) }]
  })
}

const hasComposeFile = (directory: string): boolean =>
  ['compose', 'docker-compose'].some((name) =>
    ['yaml', 'yml'].some((end) => existsSync(join(directory, `${name}.${end}`))),
  )

/** Returns the variables of a Dokploy template. Those that Dokploy generates become a fixed word. */
function readTemplate(directory: string): Readonly<Record<string, string>> {
  const path = join(directory, 'template.toml')
  if (!existsSync(path)) return {}
  const { variables, config } = parseToml(readFileSync(path, 'utf8'))
  const { env } = tree(config)
  const expand = (text: string, depth = 0): string =>
    text.replaceAll(/\$\{([^{}]*)\}/g, (_whole, name: string) => {
      const value = tree(variables)[name]
      if (value !== undefined && depth < 3) return expand(String(value), depth + 1)
      return name === 'randomPort' ? '18080' : 'generated'
    })
  const lines = [env ?? []]
    .flat()
    .flatMap((each) => (typeof each === 'string' ? each : Object.entries(each).map((pair) => pair.join('='))))
  return Object.fromEntries(
    lines.flatMap((line) => {
      const [, name, value = ''] = /^(\w+)=(.*)/s.exec(line) ?? []
      return name === undefined ? [] : [[name, expand(value).replace(/^"(.*)"$/s, '$1')]]
    }),
  )
}

export interface Verdict {
  /** Undefined if the project is refused also after the edits. */
  readonly release: ProjectRelease | undefined
  /** The lines of the first refusal. */
  readonly refusals: readonly string[]
}

export function convertProject(project: PublicProject): Verdict {
  const first = attempt(project, readFileSync(project.file, 'utf8'))
  if (!('refusals' in first)) return { release: first, refusals: [] }
  const second = attempt(project, edited(readFileSync(project.file, 'utf8'), first.refusals))
  return { release: 'refusals' in second ? undefined : second, refusals: first.refusals }
}

function attempt(
  { directory, file, variables }: PublicProject,
  text: string,
): ProjectRelease | { refusals: readonly string[] } {
  const disk = currentDirectory()
  const files: ComposeDirectory = {
    ...disk,
    workingDir: directory,
    read: (path) => (path === file ? Buffer.from(text) : disk.read(path)),
  }
  try {
    const loaded = loadComposeFiles([], { directory: files, environment: {}, stackVariables: variables })
    return toRelease(loaded, { stack: 'public', running: NOTHING_RUNS })
  } catch (error) {
    if (!(error instanceof EssaimError)) throw error
    return { refusals: error.message.split('\n') }
  }
}

/** Follows the first advice of each refusal, if a program can. Later lines come first, so that positions stay valid. */
function edited(text: string, refusals: readonly string[]): string {
  const document = parseDocument(text)
  for (const refusal of refusals.toReversed()) {
    const [, place = '', advice = ''] = /^[^:]+:\d+: (\S+): (.*)/.exec(refusal) ?? []
    const path = place
      .split(/[.[\]]+/)
      .filter(Boolean)
      .map((key) => (/^\d+$/.test(key) ? Number(key) : key))
    const [first] = /move this line|remove this key|add :ro|data:\/\S*[^\s,]/.exec(advice) ?? []
    if (first === undefined || !document.hasIn(path)) continue
    if (first === 'add :ro') document.setIn(path, `${String(document.getIn(path)).replace(/:rw$/, '')}:ro`)
    else if (first.startsWith('data:')) {
      document.setIn(path, first)
      if (!isMap(document.get('volumes'))) document.delete('volumes')
      document.setIn(['volumes', 'data'], null)
    } else document.deleteIn(path)
  }
  return document.toString()
}
