/**
 * How the large registries differ. No test has reached one of them: each behaviour comes from the source beside it.
 * A number after a repository of GitHub is that of an issue.
 */
export interface Reply {
  readonly status: number
  readonly headers?: Readonly<Record<string, string>>
  readonly body?: unknown
}

export interface Personality {
  readonly name: string
  readonly scheme: 'Basic' | 'Bearer'
  /** Replaces the scope that names the repository, in challenges and tokens. */
  readonly scope?: string
  /** From the token server, or from the registry if it has none. `words` are what a user must get to see. */
  readonly expiredLogin: Reply & { readonly words: RegExp }
  /** The token server's reply to a stranger who asks for a private repository. Without it, the token grants nothing. */
  readonly stranger?: Reply
  /** For a repository that does not exist. Without it, the reply is that for a token which grants nothing. */
  readonly unknownRepository?: Reply
  readonly tooManyRequests: Reply
  /** The reply to a GET of a manifest when the quota of pulls is used up. HEAD still works then. */
  readonly noPullsLeft?: Reply
  /** The least time between two pulls without a login. */
  readonly pullIntervalMs?: number
  readonly deletesUntagged?: true
}

export const failure = (status: number, code: string, message: string): Reply => ({
  status,
  body: { errors: [{ code, message }] },
})

export const DOCKER_HUB: Personality = {
  name: 'Docker Hub',
  // An unknown repository gets 401 with `error="insufficient_scope"`: distribution/distribution 4354.
  scheme: 'Bearer',
  // sailor-sh/CK-X 60. The format is that of distribution's internal/client/errors.go.
  expiredLogin: { status: 401, body: { details: 'personal access token is expired' }, words: /token is expired/ },
  // The limit against abuse has no error document: docker/hub-feedback 2464.
  tooManyRequests: { status: 429, body: 'Too Many Requests' },
  // docker/docs, docker-hub/usage/pulls.md; docker/hub-feedback 2464.
  noPullsLeft: {
    ...failure(429, 'TOOMANYREQUESTS', 'You have reached your unauthenticated pull rate limit.'),
    headers: { 'ratelimit-limit': '100;w=21600', 'ratelimit-remaining': '0;w=21600' },
  },
}

export const GHCR: Personality = {
  name: 'GHCR',
  scheme: 'Bearer',
  // Also for public images: riverqueue/riverui 182, coollabsio/coolify 5575.
  expiredLogin: { ...failure(403, 'DENIED', 'denied'), words: /denied: denied/ },
  // vortexntnu/vortex-auv 357.
  stranger: failure(401, 'UNAUTHORIZED', 'authentication required'),
  // sigstore/scaffolding 127.
  unknownRepository: failure(403, 'DENIED', 'denied'),
  // falcosecurity/plugins 1069; for pushes, chainguard-images/images 173.
  tooManyRequests: failure(429, 'TOOMANYREQUESTS', 'retry-after: 1.16676ms, allowed: 44000/minute'),
}

export const ECR: Personality = {
  name: 'ECR',
  // openai/tart 144.
  scheme: 'Basic',
  // aws/aws-cli 6580; the status is in awslabs/soci-snapshotter 1148.
  expiredLogin: {
    ...failure(403, 'DENIED', 'Your authorization token has expired. Reauthenticate and try again.'),
    words: /authorization token has expired/,
  },
  // A push does not create it either: aws-actions/amazon-ecr-login 4.
  unknownRepository: failure(404, 'NAME_UNKNOWN', 'The repository does not exist in the registry'),
  // mitogen-hq/mitogen 790, which quotes ECR's manual.
  tooManyRequests: failure(429, 'TOOMANYREQUESTS', 'Rate exceeded'),
}

export const ECR_PUBLIC: Personality = {
  ...ECR,
  name: 'ECR Public',
  // kreuzwerker/terraform-provider-docker 666.
  scheme: 'Bearer',
  // The challenge that many clients record in their tests: `service="public.ecr.aws",scope="aws"`.
  scope: 'aws',
  // aws/aws-lambda-web-adapter 429.
  pullIntervalMs: 1_000,
}

export const GITLAB: Personality = {
  name: 'GitLab',
  // A user's token for an unknown project grants nothing: GitLab's container_registry_authentication_service.rb.
  scheme: 'Bearer',
  // The text is GitLab's for every refused password. The status is assumed from the code that Docker shows with it.
  expiredLogin: { ...failure(401, 'UNAUTHORIZED', 'HTTP Basic: Access denied.'), words: /HTTP Basic: Access denied/ },
  // container_registry_authentication_service.rb; getwud/wud 600.
  stranger: failure(403, 'DENIED', 'access forbidden'),
  // No source shows GitLab's own reply. This is the standard one: RFC 6585, section 4.
  tooManyRequests: { status: 429, headers: { 'retry-after': '1' }, body: 'Retry later' },
  // After 24 hours: GitLab's manual, "Reduce container registry storage".
  deletesUntagged: true,
}

export const PERSONALITIES = [DOCKER_HUB, GHCR, ECR, GITLAB]
