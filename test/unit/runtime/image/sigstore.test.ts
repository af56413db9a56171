/** Valid and forged Sigstore bundles, and the names of their signers. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { TrustedRoot } from '@sigstore/protobuf-specs'
import { toTrustMaterial } from '@sigstore/verify'
import type { SignatureIdentity, SignerIdentity } from '../../../../src/shared/api-types/images.ts'
import { signatureName } from '../../../../src/runtime/image/sigstore/signature-name.ts'
import { verifyBundle } from '../../../../src/runtime/image/sigstore/verify.ts'
import { sha256Digest } from '../../../../src/runtime/layers/chain.ts'
import { createSigstore, json, LOG_URL, SIGNER, TIMESTAMP_URL } from '../../../kit/sigstore.ts'

const SIGNED = Buffer.from('an attestation manifest')
const own = await createSigstore()
const foreign = await createSigstore()
const good = await own.sign(sha256Digest(SIGNED))
const other = await own.sign(sha256Digest(Buffer.from('another one')))
const text = await own.sign(sha256Digest(SIGNED), 'text/plain')
const [entry] = good.verificationMaterial.tlogEntries

const verify = (bundle: unknown, root: object = {}): SignatureIdentity =>
  verifyBundle(json(bundle), SIGNED, toTrustMaterial(TrustedRoot.fromJSON({ ...own.trustedRoot, ...root })))
const withMaterial = (changes: object): object => ({
  ...good,
  verificationMaterial: { ...good.verificationMaterial, ...changes },
})

test('a valid bundle names its signer and its signed times', () => {
  const { Timestamps = [], ...others } = verify(good)
  assert.deepEqual(others, { Name: 'Untrusted', Signer: SIGNER, SignatureType: 'bundle-v0.3' })
  assert.deepEqual(
    Timestamps.map(({ Type, URI }) => `${Type} ${URI}`),
    [`Tlog ${LOG_URL}`, `TimestampAuthority ${TIMESTAMP_URL}`],
  )
  assert.equal(Date.parse(Timestamps[0]?.Timestamp ?? ''), entry.integratedTime * 1000)
})

test('a time that the log has not signed is not shown', () => {
  const bundle = withMaterial({ tlogEntries: [{ ...entry, inclusionPromise: undefined, integratedTime: 1 }] })
  assert.deepEqual(
    verify(bundle).Timestamps?.map(({ Type }) => Type),
    ['TimestampAuthority'],
  )
})

const FORGED: readonly (readonly [what: string, bundle: unknown, error: RegExp])[] = [
  ['is about something else', other, /statement is not about sha256:/],
  ['is not an in-toto statement', text, /not an in-toto statement/],
  [
    'has a replaced statement',
    { ...other, dsseEnvelope: { ...other.dsseEnvelope, payload: good.dsseEnvelope.payload } },
    /payload hash mismatch/,
  ],
  [
    'has a replaced statement type',
    { ...text, dsseEnvelope: { ...text.dsseEnvelope, payloadType: good.dsseEnvelope.payloadType } },
    /signature verification failed/,
  ],
  [
    'has the certificate of another signer',
    withMaterial({ certificate: other.verificationMaterial.certificate }),
    /mismatch/,
  ],
  ['has a plain key', withMaterial({ certificate: undefined, publicKey: { hint: 'a' } }), /plain key/],
  ['is in no log', withMaterial({ tlogEntries: [] }), /expected 1 tlog entries/],
  [
    'has a changed time',
    withMaterial({ tlogEntries: [{ ...entry, integratedTime: entry.integratedTime + 1 }] }),
    /inclusion promise could not be verified/,
  ],
  [
    'has no signed time',
    withMaterial({ tlogEntries: [{ ...entry, inclusionPromise: undefined }], timestampVerificationData: undefined }),
    /expected 1 timestamps/,
  ],
  ['comes from another installation', await foreign.sign(sha256Digest(SIGNED)), /could not be verified/],
  ['is empty', {}, /invalid bundle/],
]
for (const [what, bundle, message] of FORGED)
  test(`a bundle that ${what} is refused`, () => {
    assert.throws(() => verify(bundle), { code: 'bad-signature', message })
  })

for (const [part, keys] of Object.entries(foreign.trustedRoot))
  test(`a bundle is refused if the trust root has other ${part}`, () => {
    assert.throws(() => verify(good, { [part]: keys }), { code: 'bad-signature' })
  })

function workflow(repository: string): SignerIdentity {
  const uri = `https://github.com/${repository}/.github/workflows/build.yml@refs/heads/main`
  return {
    CertificateIssuer: 'CN=sigstore-intermediate,O=sigstore.dev',
    Issuer: 'https://token.actions.githubusercontent.com',
    SubjectAlternativeName: uri,
    BuildSignerURI: uri,
    RunnerEnvironment: 'github-hosted',
    SourceRepositoryURI: 'https://github.com/a/b',
    SourceRepositoryRef: 'refs/tags/v1',
  }
}
const BUILDER = workflow('docker/github-builder')
const NAMES: readonly (readonly [what: string, signer: SignerIdentity, name: string])[] = [
  ["Docker's builder", BUILDER, 'Docker GitHub Builder (a/b@v1)'],
  ['a pull request', { ...BUILDER, SourceRepositoryRef: 'refs/pull/1/merge' }, 'Docker GitHub Builder (a/b)'],
  [
    'the experimental builder',
    workflow('docker/github-builder-experimental'),
    'Docker GitHub Builder Experimental (a/b@v1)',
  ],
  ["the repository's own workflow", workflow('a/b'), 'GitHub Self-Signed (a/b)'],
  ['a builder with a similar name', workflow('docker/github-builder-2'), 'Self-Signed'],
  ["Docker's builder on another runner", { ...BUILDER, RunnerEnvironment: 'self-hosted' }, 'Self-Signed Local'],
  ["Docker's builder with another provider", { ...BUILDER, Issuer: 'https://gitlab.com' }, 'Self-Signed'],
  ["Docker's builder with another authority", { ...BUILDER, CertificateIssuer: 'CN=other' }, 'Untrusted'],
  [
    'a person',
    {
      CertificateIssuer: BUILDER.CertificateIssuer,
      Issuer: 'https://accounts.google.com',
      SubjectAlternativeName: 'a@b.test',
    },
    'Self-Signed Local (Google: a@b.test)',
  ],
]
for (const [what, signer, name] of NAMES)
  test(`the signature of ${what} is named ${name}`, () => assert.equal(signatureName(signer), name))
