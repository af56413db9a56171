/**
 * The command `essaim swarm ca`, which shows or rotates the root CA. After a rotation, it waits until all nodes have
 * new certificates.
 */
import { setTimeout as pause } from 'node:timers/promises'
import { invalidArgument } from '../shared/base/errors.ts'
import type { CommandSpec, OptionValues, Cli } from './command.ts'
import { pemFile, specWithFlags } from './swarm-spec.ts'
import type { SwarmSpecObject } from './swarm-types.ts'

/** Polling interval. A rotation takes seconds, or until all nodes that are down have returned. */
const POLL_MS = 500
/** Flags that are only valid with --rotate. */
const ROTATION_FLAGS = {
  caCert: 'ca-cert',
  caKey: 'ca-key',
  certExpiry: 'cert-expiry',
  externalCa: 'external-ca',
} as const

export const ca: CommandSpec = {
  name: 'ca',
  help: 'Display and rotate the root CA',
  options: [
    {
      flags: '--rotate',
      help: 'Rotate the swarm CA - if no certificate or key are provided, new ones will be generated',
    },
    { flags: '--ca-cert <pem-file>', help: 'Path to the PEM-formatted root CA certificate to use for the new cluster' },
    { flags: '--ca-key <pem-file>', help: 'Path to the PEM-formatted root CA key to use for the new cluster' },
    {
      flags: '--cert-expiry <duration>',
      help: 'Validity period for node certificates (ns|us|ms|s|m|h) (default 2160h0m0s)',
    },
    {
      flags: '--external-ca <external-ca>',
      list: true,
      help: 'Specifications of one or more certificate signing endpoints',
    },
    { flags: '-d, --detach', help: 'Exit immediately instead of waiting for the root rotation to converge' },
    { flags: '-q, --quiet', help: 'Suppress progress output' },
  ],
  async run(cli, _args, options) {
    checkFlags(options)
    const client = cli.client()
    const swarm = await client.call('GET /swarm')
    if (options['rotate'] === true) {
      await client.json('POST', '/swarm/update', {
        query: { version: swarm.Version.Index },
        body: rotatedSpec(swarm.Spec, options),
      })
      if (options['detach'] === true) return 0
      await converged(cli, options['quiet'] === true)
    }
    const { TLSInfo } = await client.call('GET /swarm')
    cli.stdout.write(`${(TLSInfo?.TrustRoot ?? '').trimEnd()}\n`)
    return 0
  },
}

function checkFlags(options: OptionValues): void {
  const given = (name: keyof typeof ROTATION_FLAGS): boolean => options[name] !== undefined
  if (options['rotate'] !== true) {
    for (const [name, flag] of Object.entries(ROTATION_FLAGS)) {
      if (options[name] !== undefined)
        throw invalidArgument('flag', `\`--${flag}\` flag requires the \`--rotate\` flag to update the CA`)
    }
    return
  }
  if (given('externalCa') && !given('caCert')) {
    throw invalidArgument(
      'flag',
      "rotating to an external CA requires the `--ca-cert` flag to specify the external CA's cert - to add an " +
        'external CA with the current root CA certificate, use the `update` command instead',
    )
  }
  if (given('caCert') && !given('caKey') && !given('externalCa')) {
    throw invalidArgument(
      'flag',
      'the --ca-cert flag requires that a --ca-key flag and/or --external-ca flag be provided as well',
    )
  }
}

function rotatedSpec(before: SwarmSpecObject, options: OptionValues): SwarmSpecObject {
  const spec = specWithFlags(before, options)
  const pem = (name: 'caCert' | 'caKey'): string => (typeof options[name] === 'string' ? pemFile(options[name]) : '')
  const certificate = pem('caCert')
  const key = pem('caKey')
  const force = certificate === '' && key === '' ? { ForceRotate: Number(spec.CAConfig['ForceRotate'] ?? 0) + 1 } : {}
  return { ...spec, CAConfig: { ...spec.CAConfig, SigningCACert: certificate, SigningCAKey: key, ...force } }
}

/** Resolves when the rotation has ended and every node has a certificate from the new root. */
async function converged(cli: Cli, quiet: boolean): Promise<void> {
  const client = cli.client()
  let shown = ''
  for (;;) {
    const [{ TLSInfo, RootRotationInProgress }, nodes] = await Promise.all([
      client.call('GET /swarm'),
      client.call('GET /nodes'),
    ])
    const issued = nodes.filter(
      ({ Description }) => Description.TLSInfo?.CertIssuerPublicKey === TLSInfo?.CertIssuerPublicKey,
    ).length
    const trusting = nodes.filter(({ Description }) => Description.TLSInfo?.TrustRoot === TLSInfo?.TrustRoot).length
    const line =
      `rotated TLS certificates: ${String(issued)}/${String(nodes.length)} nodes, rotated CA certificates: ` +
      `${String(RootRotationInProgress === true ? 0 : trusting)}/${String(nodes.length)} nodes\n`
    if (!quiet && line !== shown) cli.stdout.write(line)
    shown = line
    if (RootRotationInProgress !== true && issued === nodes.length && trusting === nodes.length) return
    await pause(POLL_MS, undefined, { signal: cli.signal })
  }
}
