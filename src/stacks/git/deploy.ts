/** Turns the newest commit of a branch into a release. */
import { mkdirSync } from 'node:fs'
import { join } from 'node:path'
import type { GitBranch, GitSource } from '../../../proto/gen/objects.ts'
import { PREVIEW_VARIABLES } from '../../shared/api-types/git.ts'
import type { ReleaseRequest, StackSpecs } from '../../shared/api-types/releases.ts'
import { listImages } from '../../shared/compose/specs.ts'
import { listKeptLines } from '../../shared/compose/variables/kept-files.ts'
import { toChoiceFlags } from '../../shared/releases/choices.ts'
import { EssaimError } from '../../shared/base/errors.ts'
import { toSafeText } from '../../shared/base/safe-text.ts'
import { sendTree } from '../file-trees/transfer.ts'
import { deleteTree } from '../../runtime/tree/index.ts'
import { registryOf } from '../../shared/syntax/image-reference.ts'
import type { GitComponents } from './contract.ts'
import { readProject, readTrees } from './reader.ts'
import { checkOut, type RepositoryCall, type Checkout } from './repository.ts'

/** They are stored for each branch. */
const MAX_ERROR_LENGTH = 5_000
const MAX_PREVIEW_ERROR_LENGTH = 1_500
const MAX_WARNING_LENGTH = 300
const MAX_WARNINGS = 5
const MAX_SUBJECT_LENGTH = 100
/** The stack has changed while the commit was being read. The next round waits, or tries again. */
export const RACE_CODES = ['git-changed', 'release-in-progress', 'stack-stopped']
/** These errors say nothing about the commit. */
const PASSING = ['unavailable', 'deadline-exceeded', 'canceled', 'internal']
const PASSING_CODES = ['git-missing', 'private-address', ...RACE_CODES]
/**
 * Refusals that are retried. A registry may be down, a CI job has yet to push the image, or the machine was overloaded.
 */
const RETRIED_CODES = ['image-unavailable', 'registry-refused', 'reader-killed']

/**
 * Returns undefined if the commit has become a release. Otherwise returns the branch as the store should have it.
 *
 * @throws if a later attempt may succeed
 */
export async function deployBranch(
  parts: GitComponents,
  call: RepositoryCall,
  branch: GitBranch,
): Promise<GitBranch | undefined> {
  const { source, signal } = call
  const isPreview = branch.stack !== source.id
  const owner = isPreview ? source.id + PREVIEW_VARIABLES : source.id
  const { values: variables } = await parts.control.getStackVariables({ stack: owner, set: {}, remove: [] }, signal)
  const secrets = [...Object.values(variables), source.token]
  const handled = {
    ...branch,
    commit: branch.head,
    subject: '',
    error: '',
    isRetried: undefined,
    warnings: [] as readonly string[],
  }
  try {
    const directory = join(call.directory, 'checkout')
    const { commit, subject, author, submodules } = await checkOutWithRoom(parts, { ...call, directory }, branch)
    Object.assign(handled, { commit, subject: toText(subject, MAX_SUBJECT_LENGTH, []) })
    if (commit === branch.commit && branch.isRetried !== true) return branch
    const releases = await parts.releasesOf(branch.stack, source.adminRights && !isPreview, signal)
    const specs = await releases.readSpecs()
    secrets.push(...listKeptLines(specs.KeptEnvFiles).flatMap(({ Template }) => Template ?? []))
    const objectsFile = join(call.directory, 'objects')
    const otherLabels = source.branches
      .filter(({ stack, label }) => stack !== '' && label !== branch.label)
      .map(({ label }) => label)
    const preview = isPreview && source.previews ? { ...source.previews, label: branch.label, otherLabels } : undefined
    const order = { directory, objectsFile, submodules, files: source.files, stack: branch.stack, owner: source.id }
    const ownerSources = isPreview ? await readOwnerSources(parts, call) : undefined
    const project = await readProject(parts, { ...order, ownerSources, variables, specs, preview }, signal)
    if (project.digest === branch.digest) return { ...handled, outcome: 'unchanged' }
    handled.warnings = project.warnings.slice(0, MAX_WARNINGS).map((each) => toText(each, MAX_WARNING_LENGTH, secrets))
    const local = await readTrees(order)
    const upload = { stack: branch.stack, uploaderId: releases.uploaderId }
    for (const each of project.trees) await sendTree(local, (pack) => parts.upload({ ...upload, tree: each }, pack))
    const request = {
      ...withLogins(source, project.request),
      ...toOptions(source, branch, specs),
      Commit: commit,
      CommitSubject: handled.subject,
      CommitAuthor: author,
    }
    const { digest, url } = project
    await releases.create(request, { stack: source.id, revision: source.revision, branch: { ...handled, digest, url } })
    return undefined
  } catch (error) {
    signal.throwIfAborted()
    if (!isRefusal(error, isPreview)) throw error
    const mayPass = PASSING.includes(error.class) || RETRIED_CODES.includes(error.code)
    return {
      ...handled,
      outcome: 'refused',
      isRetried: mayPass || undefined,
      digest: '',
      error: formatRefusal(error, branch, isPreview ? MAX_PREVIEW_ERROR_LENGTH : MAX_ERROR_LENGTH, secrets),
    }
  }
}

async function readOwnerSources(parts: GitComponents, { source, signal }: RepositoryCall) {
  if (source.files.length > 0) return undefined
  const releases = await parts.releasesOf(source.id, source.adminRights, signal)
  return (await releases.readSpecs()).RunningSources
}

/**
 * The repository has just responded. If a preview's commit fails for any reason, that must not be a problem of its
 * stack.
 */
function isRefusal(error: unknown, isPreview: boolean): error is EssaimError {
  if (!(error instanceof EssaimError) || PASSING_CODES.includes(error.code)) return false
  return isPreview || !PASSING.includes(error.class)
}

/** Creates the call's directory. */
function checkOutWithRoom(parts: GitComponents, call: RepositoryCall, branch: GitBranch): Promise<Checkout> {
  const isPreview = branch.stack !== call.source.id
  return parts.withRoom(async () => {
    mkdirSync(call.directory)
    try {
      return await checkOut(call, branch.name, parts.roomBytes)
    } catch (error) {
      await deleteTree(call.directory)
      throw error
    }
  }, isPreview)
}

function formatRefusal(error: EssaimError, branch: GitBranch, maxLength: number, secrets: readonly string[]): string {
  const lines = explain(error, branch).split('\n')
  const text = lines.map((line) => toText(line, maxLength, secrets)).join('\n')
  // A token must not accept a risk that was cut off.
  if (error.code === 'not-confirmed' && (text.length > maxLength || error.facts['token'] === undefined))
    return `it has too many risks to list; push its changes in smaller steps, or run "essaim stack deploy --prune ${branch.stack}" in a checkout`
  return text.slice(0, maxLength).toWellFormed()
}

/** The advice in an error is for somebody who deploys by hand. */
function explain({ message, code, facts }: EssaimError, { stack, confirmed }: GitBranch): string {
  if (code === 'not-confirmed') {
    const flags = ['--redeploy', ...toChoiceFlags(confirmed)].join(' ')
    const command = `essaim stack update ${flags} --confirm ${String(facts['token'])} ${stack}`
    return [`to accept these risks, run "${command}":`, ...message.split('\n').slice(1)].join('\n')
  }
  return message.replace(/add --with-registry-auth.*/, 'add --git-registry DOMAIN')
}

export function toText(text: string, length: number, secrets: readonly string[]): string {
  // Searching for secrets is slow, so the text is cut first. A secret that this cut splits lies beyond the end of the
  // result.
  return toSafeText(text.slice(0, length * 10), secrets)
    .slice(0, length)
    .toWellFormed()
}

function toOptions({ id, previews }: GitSource, { stack, confirmed }: GitBranch, specs: StackSpecs) {
  const isNewPreview = stack !== id && specs.Specs.length + specs.Volumes.length === 0
  return {
    Prune: true,
    KeepsImages: true,
    // A checkout has nothing that does not belong to the stack.
    LimitsVariables: true,
    Confirmed: confirmed,
    ...(isNewPreview && previews?.dataFrom && { DataFrom: previews.dataFrom }),
  }
}

function withLogins({ registryAuth }: GitSource, request: ReleaseRequest): ReleaseRequest {
  const specs = request.Services.flatMap(({ Spec, PreStart = [], Build }) => (Build ? PreStart : [Spec, ...PreStart]))
  const images = listImages(specs)
  const logins = images.flatMap((image) =>
    Object.entries(registryAuth).flatMap(([domain, login]) =>
      registryOf(image) === domain ? [[image, login] as const] : [],
    ),
  )
  const Services = request.Services.map(({ Build, ...service }) => ({
    ...service,
    ...(Build && { Build: { ...Build, RegistryAuth: registryAuth } }),
  }))
  return { ...request, Services, RegistryAuth: Object.fromEntries(logins) }
}
