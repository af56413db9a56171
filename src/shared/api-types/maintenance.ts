/** The routes below `/swarm` that install, upgrade and reboot machines. Docker does not have them. They are for admins. */
import { invalidArgument } from '../base/errors.ts'

/**
 * `preparing`: the nodes get the new package and save the old one. `trial`: all have the new one, and the user decides.
 * `stopped`: it has failed or was cancelled. After an upgrade, all nodes then have their old packages.
 */
export type MaintenanceState = 'preparing' | 'running' | 'trial' | 'undoing' | 'done' | 'stopped'

export const isOpen = (state: string | undefined): boolean => ![undefined, 'done', 'stopped'].includes(state)

/**
 * An upgrade goes through `pending`, `prepared`, `installing` and `done`, and perhaps to `undone`. A reboot goes through
 * `pending`, `emptying`, `rebooting`, `returning` and `done`. A `skipped` node has the version already, or was removed.
 */
export type MemberState =
  'pending' | 'prepared' | 'installing' | 'emptying' | 'rebooting' | 'returning' | 'done' | 'undone' | 'skipped'

/** What the leader tells a node. Each order may be repeated, and may arrive late. */
export const ORDERS = ['report', 'prepare', 'install', 'keep', 'seal', 'undo', 'clean', 'reboot'] as const
export type Order = (typeof ORDERS)[number]

/** The answer of `GET /swarm/maintenance`, `POST /swarm/upgrade` and `POST /swarm/maintenance/{finish,undo,cancel}`. */
export interface MaintenanceStatus {
  readonly ID: string
  readonly Kind: 'upgrade' | 'reboot'
  readonly State: MaintenanceState
  readonly Nodes: readonly { readonly ID: string; readonly Hostname: string; readonly State: MemberState }[]
  /** Says where it stands, or how it has ended. */
  readonly Message: string
  /** Why it has failed, or ''. */
  readonly Error: string
}

/** The answer of `POST /swarm/packages`, whose body is a Debian package. */
export interface PackageFile {
  readonly Architecture: string
  readonly Digest: string
  readonly NodeID: string
}

/** The answer of `POST /swarm/reboot`. The interruptions hold as long as nothing else changes. */
export interface RebootReply {
  /** '' if nothing was started. */
  readonly ID: string
  readonly Nodes: readonly {
    readonly ID: string
    readonly Hostname: string
    /** `Service` is '' if the managers lose their majority. */
    readonly Interruptions: readonly { readonly Service: string; readonly Effect: string }[]
  }[]
}

/** The answer of `POST /swarm/probe`. */
export interface ProbeReply {
  /** Of the manager that has tried the ports. */
  readonly Hostname: string
  /** Only TCP ports. */
  readonly Blocked: readonly string[]
}

/** A version of a Debian package. */
export const PACKAGE_VERSION = /^\d[\w.+~:-]{0,63}$/
/** It becomes a word in apt's list. It has no login, because viewers can read it. */
export const REPOSITORY_URL = /^https?:\/\/[\w.:/~%+-]{1,500}$/
export const MAX_KEY_LENGTH = 32_000

/** @throws invalid-argument `bad-repository` */
export function checkRepository(url: string, key: string | undefined): void {
  if (!REPOSITORY_URL.test(url))
    throw invalidArgument(
      'bad-repository',
      'the URL of a repository is http(s)://HOST/PATH, without a login or a query',
    )
  if (key === undefined) return
  if (!key.startsWith('-----BEGIN PGP PUBLIC KEY BLOCK-----') || key.includes('PRIVATE') || key.length > MAX_KEY_LENGTH)
    throw invalidArgument('bad-repository', 'the key of a repository is a public OpenPGP key, such as its essaim.asc')
}
