/**
 * Summarises the signer of a verified bundle with dockerd's words. Pure.
 *
 * Source: moby/policy-helpers, types/name.go.
 */
import type { SignerIdentity } from '../../../shared/api-types/images.ts'

const PUBLIC_AUTHORITY = 'CN=sigstore-intermediate,O=sigstore.dev'
const GITHUB = 'https://github.com/'
const GITHUB_ACTIONS = 'https://token.actions.githubusercontent.com'
const ACCOUNTS = new Map([
  ['https://accounts.google.com', 'Google'],
  [`${GITHUB}login/oauth`, 'GitHub'],
])

export function signatureName(signer: SignerIdentity): string {
  if (signer.CertificateIssuer !== PUBLIC_AUTHORITY) return 'Untrusted'
  const isHosted = signer.RunnerEnvironment === 'github-hosted'
  const ofWorkflow = isHosted && signer.Issuer === GITHUB_ACTIONS ? workflowName(signer) : undefined
  if (ofWorkflow !== undefined) return ofWorkflow
  const account = ACCOUNTS.get(signer.Issuer ?? '')
  const name = isHosted ? 'Self-Signed' : 'Self-Signed Local'
  return account === undefined ? name : `${name} (${account}: ${signer.SubjectAlternativeName})`
}

/** Returns undefined unless the workflow belongs to Docker or to the repository that was built. */
function workflowName(signer: SignerIdentity): string | undefined {
  const { SubjectAlternativeName, BuildSignerURI = '', SourceRepositoryURI = '', SourceRepositoryRef = '' } = signer
  if (!SourceRepositoryURI.startsWith(GITHUB)) return undefined
  const isWorkflowOf = (repository: string): boolean =>
    [BuildSignerURI, SubjectAlternativeName].every((uri) => uri.startsWith(`${GITHUB}${repository}/.github/workflows/`))
  const repository = SourceRepositoryURI.slice(GITHUB.length)
  const ref = /^refs\/(?:heads|tags)\/(.*)$/.exec(SourceRepositoryRef)?.[1]
  const source = ref === undefined ? repository : `${repository}@${ref}`
  if (isWorkflowOf('docker/github-builder')) return `Docker GitHub Builder (${source})`
  if (isWorkflowOf('docker/github-builder-experimental')) return `Docker GitHub Builder Experimental (${source})`
  return isWorkflowOf(repository) ? `GitHub Self-Signed (${repository})` : undefined
}
