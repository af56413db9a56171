/**
 * Sets TXT records with the plugins of acme.sh, which has one for each of about 160 DNS providers.
 * Source: https://github.com/acmesh-official/acme.sh/wiki/DNS-API-Dev-Guide
 *
 * Why not lego? Debian's builds of it lack Cloudflare. It also cannot set a record without making the whole order, so a
 * new leader could not continue that order.
 */
import { parseEnv } from 'node:util'
import type { RecordAction, TxtRecord } from './rfc2136.ts'

/** Returns whether `--dns-provider` names a plugin, such as `dns_cf`. */
export const isPlugin = (provider: string): boolean => /^dns_\w{1,64}$/.test(provider)

/** Returns the variables of a secret with `NAME=value` lines. */
export const parseVariables = (credential: string): NodeJS.Dict<string> => parseEnv(credential)

const NO_SUCH_PLUGIN = 3

const GUIDE = 'docs/guides/https.md'
const USUAL_FAILURE =
  'has failed: check the variables in --dns-secret, that they give access to the zone, and that acme.sh is up to date'
/** Source: https://github.com/acmesh-official/acme.sh/issues/6990 */
const HETZNER_FAILURE = `uses an API that Hetzner has retired: use dns_hetznercloud of acme.sh 3.1.2 or later; see ${GUIDE}`

/** Returns what the exit codes mean, as the end of a sentence about the plugin. */
export const describePluginFailures = (plugin: string): Readonly<Record<number, string>> => ({
  1: plugin === 'dns_hetzner' ? HETZNER_FAILURE : USUAL_FAILURE,
  [NO_SUCH_PLUGIN]: `is not a plugin of the installed acme.sh, which may be too old: see ${GUIDE}`,
  127: `needs acme.sh on the leading manager: see ${GUIDE}`,
})

/** Runs inside acme.sh. Plugins save their credentials for the next run, but those must not reach the disk. */
const SCRIPT = `
LE_WORKING_DIR=$(mktemp -d) || exit 2
export TMPDIR="$LE_WORKING_DIR"
trap 'rm -r "$LE_WORKING_DIR"' EXIT
trap 'exit 2' TERM
_save_conf() { :; }
_initpath
plugin=$(_findHook "" dnsapi "$ESSAIM_PLUGIN")
[ -n "$plugin" ] || exit ${NO_SUCH_PLUGIN}
. "$plugin"
"\${ESSAIM_PLUGIN}_$ESSAIM_ACTION" "$ESSAIM_NAME" "$ESSAIM_VALUE" || exit 1`

/** Returns the command that adds or removes the record, and its environment. */
export function toPluginCommand(plugin: string, credential: string, action: RecordAction, record: TxtRecord) {
  return {
    command: ['acme.sh', 'eval', SCRIPT],
    env: {
      ...parseVariables(credential),
      ESSAIM_PLUGIN: plugin,
      ESSAIM_ACTION: action === 'present' ? 'add' : 'rm',
      ESSAIM_NAME: record.name,
      ESSAIM_VALUE: record.value,
    },
  }
}
