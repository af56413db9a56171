/** The certificates of a simulated cluster. They are made once, because nothing is signed during a simulation. */
import { seededRandom } from '../../src/shared/base/random.ts'
import { createRequest, createRoot, rootSigner } from '../../src/manager/ca/authority.ts'
import type { NodeRoleName } from '../../src/shared/peer/identity.ts'
import type { NodeCredentials } from '../../src/manager/rpc/index.ts'
import { SimClock } from './clock.ts'

const YEAR_MS = 365 * 24 * 3_600_000

/** Fixed text, so that a seed always writes the same bytes to its logs. Nobody has the key. */
export const ROOT_CERTIFICATE = `-----BEGIN CERTIFICATE-----
MIIBfjCCASOgAwIBAgIUaFY5dJN2piwBovIQSVx9x+mfXFEwCgYIKoZIzj0EAwIw
EzERMA8GA1UEAwwIc3dhcm0tY2EwIBcNMjYxMTIyMTU1MDQ0WhgPMjEyNjEwMjkx
NTUwNDRaMBMxETAPBgNVBAMMCHN3YXJtLWNhMFkwEwYHKoZIzj0CAQYIKoZIzj0D
AQcDQgAE/2pwBwLcqsNt1WmW69xsN8ZSjWvKr+UnW8Gm/RTAyV5yhd0CXUHCuZcf
9EWcpYQj9r1VaW6NkKtcLHN1KYfqJKNTMFEwHQYDVR0OBBYEFMbBUmP1rCMwfQOB
8dDe1qQaIP7VMB8GA1UdIwQYMBaAFMbBUmP1rCMwfQOB8dDe1qQaIP7VMA8GA1Ud
EwEB/wQFMAMBAf8wCgYIKoZIzj0EAwIDSQAwRgIhAPPKWsF5Da84vy8BDe/28WVl
DGuHmiX+YMoxTWB1RJvaAiEAtclXPotIdjqXCwK0rsUTacV+BXXKoNRAimpNaaz0
xUU=
-----END CERTIFICATE-----
`

const components = { random: seededRandom(1), nowMs: () => new SimClock().wallMs() }
const signer = await rootSigner(components, await createRoot(components, components.nowMs()))

async function credentialsOf(role: NodeRoleName): Promise<NodeCredentials> {
  const { csrPem } = await createRequest()
  const certificate = await signer.sign(csrPem, { nodeId: 'any', clusterId: 'c1', role }, YEAR_MS)
  return { ca: ROOT_CERTIFICATE, certificate, privateKey: '' }
}

/** All nodes of a role have the same certificate. Nobody checks its signature. */
export const CREDENTIALS = { worker: await credentialsOf('worker'), manager: await credentialsOf('manager') }
