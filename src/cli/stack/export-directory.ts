/** Writes the directory of `essaim stack export --output`. */
import { createReadStream } from 'node:fs'
import { chmod, mkdir, rm, writeFile } from 'node:fs/promises'
import { pipeline as connect, Writable, type Readable } from 'node:stream'
import { pipeline } from 'node:stream/promises'
import { constants, createGunzip, createGzip } from 'node:zlib'
import { toArchivedName } from '../../shared/api-types/stack-export.ts'
import {
  EssaimError,
  failedPrecondition,
  hasClass,
  messageOf,
  systemErrorCode,
  unavailable,
} from '../../shared/base/errors.ts'
import { allOrNone } from '../../shared/base/lifecycle.ts'
import { toPlainText } from '../../shared/base/safe-text.ts'
import { formatProject, listArchives } from '../../shared/compose/export-project.ts'
import type { ProjectArchives } from '../../shared/compose/export-script.ts'
import { BUILT_PREFIX } from '../../shared/releases/built-images.ts'
import type { Cli } from '../command.ts'
import { preparePathBelow } from '../local-paths.ts'
import { writeOutput } from '../output-file.ts'
import { withoutPrivileges } from './export-filter.ts'
import { stackParams } from './options.ts'

/** Only this mode protects the secrets, because their files must be readable in the containers. */
const DIRECTORY_MODE = 0o700

/**
 * Leaves no directory after a failure. `compose.yaml` is written last, so a killed command leaves no project either.
 *
 * @throws failed-precondition `output`; unavailable `export-incomplete`; the engine's errors
 */
export async function exportToDirectory(cli: Cli, stack: string, directory: string): Promise<void> {
  const exported = await cli.client().call('POST /stacks/{name}/export', { params: stackParams(stack) })
  const networks = await cli.client().call('GET /networks')
  await mkdir(directory, { mode: DIRECTORY_MODE }).catch((error: unknown) => {
    const reason = systemErrorCode(error) === 'EEXIST' ? 'it exists already; name a new one' : messageOf(error)
    throw failedPrecondition('output', `cannot create the directory ${directory}: ${reason}`)
  })
  try {
    const archives = await downloadArchives(cli, stack, directory, listArchives(exported))
    const { files, notes } = formatProject(stack, exported, networks, archives)
    for (const { path, content, encoding, mode } of files) {
      const file = preparePath(directory, path)
      await writeFile(file, content, { encoding, flag: 'wx', flush: true })
      await chmod(file, mode)
    }
    for (const note of notes) cli.stderr.write(`Note: ${note}\n`)
  } catch (error) {
    await rm(directory, { recursive: true, force: true })
    throw error
  }
  cli.stdout.write(
    `Exported ${stack} to ${directory}, with its secrets in plain text. The stack keeps running.\n` +
      'In that directory, on a machine with Docker, run:\n\n    sh load.sh\n    docker compose up --detach\n',
  )
}

/** Returns the archives that exist. All nodes capture their volumes concurrently, so the times are close. */
async function downloadArchives(
  cli: Cli,
  stack: string,
  directory: string,
  archives: ProjectArchives,
): Promise<ProjectArchives> {
  const client = cli.client()
  const params = stackParams(stack)
  const save = async (path: string, what: string, source: Readable): Promise<void> => {
    cli.stderr.write(`Copying ${what}\n`)
    await saveArchive(source, directory, path)
  }
  const openImage = (body: { Image: string; Path?: string }) =>
    client.download('POST /stacks/{name}/export/image', { params, body, signal: cli.signal })
  await allOrNone(archives.volumes, cli.signal, async ({ path, volumes }, signal) => {
    const body = { IDs: volumes.map(({ ID }) => ID) }
    const source = await client.download('POST /stacks/{name}/export/volumes', { params, body, signal })
    const inDocker = volumes.filter((volume) => volume.directory === undefined).map(({ Name }) => toArchivedName(Name))
    const archive = inDocker.length === volumes.length ? source : filterArchive(source, inDocker)
    await save(path, toPlainText(volumes.map(({ Name }) => Name).join(', ')), archive)
  })
  for (const { path, image, subpath } of archives.mounts)
    await save(path, `the mounted files ${path}`, filterArchive(await openImage({ Image: image, Path: subpath }), []))
  const images: ProjectArchives['images'][number][] = []
  for (const archive of archives.images) {
    const source = await openImage({ Image: archive.image }).catch((error: unknown) => {
      if (hasClass(error, 'not-found') && !archive.image.startsWith(BUILT_PREFIX)) return undefined
      throw error
    })
    if (!source) continue
    await save(archive.path, archive.tag, source)
    images.push(archive)
  }
  return { ...archives, images }
}

/** Applies `withoutPrivileges` to a compressed archive. An error of any stage destroys the returned stream. */
function filterArchive(source: Readable, volumes: readonly string[]): Readable {
  const filter = (archive: AsyncIterable<Buffer>) => withoutPrivileges(archive, volumes)
  return connect(source, createGunzip(), filter, createGzip({ level: constants.Z_BEST_SPEED }), () => undefined)
}

function preparePath(directory: string, path: string): string {
  const names = Buffer.from(path).toString('latin1').split('/')
  return preparePathBelow(directory, names).toString()
}

/** A node that fails looks like a node that has sent everything, so this reads the archive back. */
async function saveArchive(source: Readable, directory: string, path: string): Promise<void> {
  const file = preparePath(directory, path)
  try {
    await writeOutput(source, file)
    const discard = new Writable({ write: (_chunk, _encoding, done) => done() })
    await pipeline(createReadStream(file), createGunzip(), discard)
  } catch (cause) {
    if (cause instanceof EssaimError) throw cause
    throw unavailable('export-incomplete', `${path} has arrived incomplete: ${messageOf(cause)}; try again`, { cause })
  }
}
