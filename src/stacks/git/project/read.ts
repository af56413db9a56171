/** Turns a checkout into the request for a release, as the `essaim` command does with a directory. */
import { hash } from 'node:crypto'
import { writeFileSync } from 'node:fs'
import { serialize } from 'node:v8'
import { hasCode, invalidArgument, messageOf } from '../../../shared/base/errors.ts'
import { chooseComposeFiles } from '../../../shared/compose/file-choice.ts'
import { loadComposeFiles, type ComposeFile, type ComposeLoadOptions } from '../../../shared/compose/load.ts'
import { toRelease, withContexts } from '../../../shared/compose/release.ts'
import { toRunningStack } from '../../../shared/compose/running.ts'
import { LocalTrees, type LocalObjects } from '../../file-trees/local.ts'
import { withListings } from '../../file-trees/listings.ts'
import { addProjectPath, withSeedFiles } from '../../file-trees/project.ts'
import { resolveWithin } from '../../../runtime/layers/resolve.ts'
import { WORK_TREE, type ProjectOrder, type ReadProject } from './contract.ts'
import { createDirectory, TOP, toRealPath } from './directory.ts'
import { findUrl } from './hosts.ts'
import { toPreviewFile, toPreviewRequest, toPreviewVariables, withPreviewHost } from './preview.ts'
import { UnfetchedFiles } from './unfetched.ts'

/** As for a deployer's request to the Engine API. essaimd and the leader have to parse it. */
const MAX_REQUEST_LENGTH = 2 << 20
const MAX_OBJECTS_BYTES = 64 << 20

/** @throws invalid-argument */
export async function readProject(order: ProjectOrder): Promise<ReadProject> {
  const root = resolveWithin(order.directory, WORK_TREE)
  if (root === undefined) throw invalidArgument('bad-commit', 'the commit has no files')
  try {
    return await convert(root, order)
  } catch (error) {
    const missing = hasCode(error, 'interpolation') ? error.facts['variable'] : undefined
    const advice =
      typeof missing === 'string' ? `; run: essaim stack env set ${toVariablesOf(order)} ${missing}=VALUE` : ''
    throw invalidArgument('compose-file', withShortPaths(messageOf(error).replaceAll(root, TOP)) + advice, {
      cause: error,
    })
  }
}

const toVariablesOf = ({ owner, preview }: Pick<ProjectOrder, 'owner' | 'preview'>): string =>
  preview ? `--previews ${owner}` : owner

const withShortPaths = (text: string): string =>
  text
    .replace(/^Specify a Compose file.*/, 'the repository has no compose.yaml at its top; name the file with -c')
    .replaceAll(`${TOP}/`, '')

function loadFiles({ files, owner, ownerSources, specs }: ProjectOrder, loading: ComposeLoadOptions): ComposeFile {
  if (files.length > 0) return loadComposeFiles(files, loading)
  // git tracks every file of a commit.
  const { options } = chooseComposeFiles(loading, {
    sources: ownerSources ?? specs.RunningSources,
    findTop: () => TOP,
    formatCommand: (flags) => `essaim stack update ${flags.join(' ')} ${owner}`,
  })
  return loadComposeFiles([], { ...loading, ...options })
}

async function convert(root: string, order: ProjectOrder): Promise<ReadProject> {
  const { stack, preview, variables } = order
  const stackVariables = preview ? withPreviewHost(variables, preview) : variables
  const read = new Map<string, string>()
  const unfetched = new UnfetchedFiles(root, order.submodules)
  const directory = unfetched.guard(createDirectory(root, (path, content) => read.set(path, hash('sha256', content))))
  const environment = preview ? toPreviewVariables(stack, preview) : {}
  const loading = { directory, environment, stackVariables, keptEnvFiles: order.specs.KeptEnvFiles, stack }
  const loaded = loadFiles(order, loading)
  const file = preview ? toPreviewFile(loaded, stack, order.owner) : loaded
  const { request, uploads, checks, warnings } = toRelease(file, {
    stack,
    running: toRunningStack(order.specs),
    findRepository: () => ({
      top: TOP,
      excludes: '',
      listSubmodules: () => order.submodules.map((path) => `${TOP}/${path}`),
    }),
    isPreview: preview !== undefined,
    variablesOf: toVariablesOf(order),
  })
  const objects: LocalObjects = new Map()
  const local = new LocalTrees(objects)
  const trees = new Map<string, string>()
  const uploadWarnings: string[] = []
  for (const upload of uploads) {
    const visit = unfetched.createVisitor(upload)
    const digest = await addProjectPath(local, upload, (path) => toRealPath(root, path), visit)
    trees.set(upload.id, digest)
    if (upload.warning !== undefined && !order.specs.Uploads?.includes(digest)) uploadWarnings.push(upload.warning)
  }
  const listed = withListings(request, local, {
    workingDir: file.directory.workingDir,
    uploads,
    digests: trees,
    isTracked: () => true,
    isLocal: () => false,
  })
  const filled = withSeedFiles(
    withContexts(listed, (id) => trees.get(id) ?? ''),
    local,
  )
  const services = [...file.project.services.keys()].map((name) => `${stack}_${name}`)
  const whole = preview ? toPreviewRequest(filled, { stack, services, ...preview }) : { ...filled, DataChecks: checks }
  const packed = serialize(objects)
  if (JSON.stringify(whole).length > MAX_REQUEST_LENGTH || packed.length > MAX_OBJECTS_BYTES)
    throw invalidArgument('release-too-large', 'the services, secrets and configs of a commit may have 2 MiB')
  writeFileSync(order.objectsFile, packed)
  const inputs = [
    [...read].sort(),
    [...trees].sort(),
    Object.entries(stackVariables).sort(),
    preview?.domain,
    preview?.sleepMs,
    preview?.memoryBytes,
  ]
  return {
    request: whole,
    trees: [...new Set(trees.values())],
    digest: hash('sha256', JSON.stringify(inputs)),
    // Only the first warnings are kept.
    warnings: [...uploadWarnings, ...warnings].map(withShortPaths),
    url: findUrl(whole, services),
  }
}
