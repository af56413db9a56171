/** The repository that a stack follows: which commit runs, and which previews exist. */
import { shortCommit, type FollowedBranch, type StackGit } from '../../../../src/shared/api-types/git.ts'
import { api, ApiError } from '../../api.ts'
import { href, navigate, useParam } from '../../app/router.ts'
import { useLive } from '../../data/live.ts'
import * as ui from '../../ui/index.ts'
import { parseWords, toFlags, useForm } from '../settings/form.ts'

const STATES: Readonly<Record<FollowedBranch['State'], ui.Description>> = {
  pending: { tone: 'busy', text: 'Is next' },
  stopped: { tone: 'idle', text: 'Waits for stopped services' },
  running: { tone: 'busy', text: 'Being deployed' },
  complete: { tone: 'ok', text: 'Deployed' },
  unchanged: { tone: 'ok', text: 'Changes nothing' },
  sleeping: { tone: 'idle', text: 'Sleeps' },
  failed: { tone: 'danger', text: 'Failed' },
  refused: { tone: 'danger', text: 'Refused' },
  waiting: { tone: 'warning', text: 'Waits for a free place' },
  removing: { tone: 'idle', text: 'Being removed' },
  expired: { tone: 'idle', text: 'Expired' },
}

const COLUMNS: readonly ui.Column<FollowedBranch>[] = [
  {
    title: 'Branch',
    cell: ({ Name, Stack }) =>
      Stack ? <a href={href('stacks', Stack, { tab: 'releases' })}>{Name || Stack}</a> : Name,
  },
  { title: 'State', cell: ({ State }) => <ui.State tone={STATES[State].tone}>{STATES[State].text}</ui.State> },
  {
    title: 'Commit',
    wideOnly: true,
    cell: ({ Commit, Subject }) => Commit && [<code>{shortCommit(Commit)}</code>, ` ${Subject ?? ''}`],
  },
  { title: 'When', wideOnly: true, cell: ({ HandledAt }) => HandledAt && <ui.Ago at={HandledAt} /> },
  {
    title: 'Address',
    cell: ({ URL }) =>
      URL && (
        <a href={URL} target="_blank" rel="noreferrer">
          {URL.replace(/^\w+:\/\//, '')}
        </a>
      ),
  },
  {
    title: '',
    cell: ({ Stack, State }) =>
      Stack !== '' &&
      State !== 'removing' && (
        <ui.ActionButton action="redeploy" target={Stack} role="deployer" class="small">
          Deploy again
        </ui.ActionButton>
      ),
  },
]

export function Repository({ stack }: { readonly stack: string }) {
  const live = useLive('GET /stacks/{name}/git', { params: { name: stack }, on: ['service'], everyMs: 3_000 })
  const [action] = useParam('action')
  const [target] = useParam('target')
  const isMissing = live.error instanceof ApiError && live.error.status === 404
  const git = isMissing ? undefined : live.data
  return (
    <>
      {isMissing ? (
        <Unconnected stack={stack} />
      ) : (
        <ui.Loaded live={live}>{(each) => <Details git={each} />}</ui.Loaded>
      )}
      {action === 'connect' && (isMissing || git) && <ConnectDialog stack={git?.Stack ?? stack} git={git} />}
      {action === 'previews' && git && <PreviewsDialog git={git} />}
      {action === 'redeploy' && (
        <ui.ActionDialog
          title={`Deploy the newest commit to ${target}`}
          confirm="Deploy"
          command={['essaim', 'stack', 'update', '--redeploy', target]}
          run={() => api.call('POST /stacks/{name}/git', { params: { name: target }, body: { Redeploy: true } })}
        >
          <p>This also undoes a rollback, and changes by hand.</p>
        </ui.ActionDialog>
      )}
      {action === 'disconnect' && git && (
        <ui.ActionDialog
          title={`Disconnect ${git.Stack}`}
          confirm="Disconnect"
          command={['essaim', 'stack', 'update', '--disconnect', git.Stack]}
          loses="The stack keeps running. Its previews are removed with their data, and its credentials are deleted."
          run={() => api.call('DELETE /stacks/{name}/git', { params: { name: git.Stack } })}
        />
      )}
    </>
  )
}

function Unconnected({ stack }: { readonly stack: string }) {
  const connect = (
    <ui.ActionButton action="connect" role="deployer" class="primary">
      Connect a repository
    </ui.ActionButton>
  )
  return (
    <ui.Section title="Repository" actions={connect}>
      <ui.Empty title="This stack follows no repository" command={['essaim', 'stack', 'deploy', '--git', 'URL', stack]}>
        Connect one, and each push to its branch becomes a release.
      </ui.Empty>
    </ui.Section>
  )
}

function Details({ git }: { readonly git: StackGit }) {
  const { Branches, Previews, DeployKey, WebhookPath } = git
  const actions = Object.entries({ previews: 'Previews', connect: 'Change', disconnect: 'Disconnect' }).map(
    ([action, text]) => (
      <ui.ActionButton action={action} role="deployer">
        {text}
      </ui.ActionButton>
    ),
  )
  const retry = (
    <ui.ActionButton action="redeploy" target={git.Stack} role="deployer">
      Try again
    </ui.ActionButton>
  )
  const site = Branches.find(({ Stack }) => Stack === git.Stack)?.URL ?? ''
  const facts = {
    Permissions: git.AdminRights ? "An admin's" : 'Those that were granted to the stack',
    ...(DeployKey && { 'Deploy key': <ui.Copyable text={DeployKey} shown={`${DeployKey.slice(0, 40)}…`} /> }),
    ...(git.HostKey && { 'Host key': git.HostKey }),
    ...(WebhookPath && { Webhook: <ui.Copyable text={site + WebhookPath} shown="its address" /> }),
    'Commit statuses': git.StatusError ?? (git.HasToken ? 'On' : 'Off, because there is no token'),
    Previews: Previews ? `${Previews.Pattern} at ${Previews.Domain}, at most ${Previews.Limit}` : 'Off',
  }
  return (
    <ui.Section title="Repository" summary={git.URL + (git.Branch && `#${git.Branch}`)} actions={actions}>
      {git.Error && <ui.Notice tone="danger" action={retry}>{`It cannot be read: ${git.Error}`}</ui.Notice>}
      <ui.Facts facts={facts} />
      {Branches.length > 0 && (
        <ui.Table label="Branches" columns={COLUMNS} rows={Branches} rowKey={({ Name, Stack }) => Name + Stack} />
      )}
      {Branches.flatMap(({ Name, Error, Warnings }) => [
        Error && <ui.LastLines label={`Why ${Name} is not deployed`} lines={`${Name}: ${Error}`.split('\n')} />,
        Warnings.map((text) => <p class="muted small">{`${Name}: ${text}`}</p>),
      ])}
    </ui.Section>
  )
}

/** @param stack '' asks for the name of a new one */
export function ConnectDialog({ stack, git }: { readonly stack: string; readonly git?: StackGit | undefined }) {
  const current = git ? git.URL + (git.Branch && `#${git.Branch}`) : ''
  const [{ name, url, files, token }, bind] = useForm({
    name: stack,
    url: current,
    files: git?.Files.join(' ') ?? '',
    token: '',
  })
  const run = async (): Promise<void> => {
    const body = { URL: url.trim(), Files: parseWords(files), ...(token && { Token: token.trim() }) }
    await api.call('POST /stacks/{name}/git', { params: { name }, body })
    if (stack === '') navigate(href('stacks', name, { tab: 'git' }))
  }
  const flags = [...toFlags('-c', ...parseWords(files)), ...toFlags('--git-token-file', token && '-')]
  const command = ['essaim', 'stack', 'deploy', '--git', url || 'URL', ...flags, name || 'STACK']
  return (
    <ui.ActionDialog title="Connect a repository" confirm="Connect and deploy" command={command} run={run}>
      {stack === '' && (
        <ui.Field label="Stack">
          <input required placeholder="shop" {...bind('name')} />
        </ui.Field>
      )}
      <ui.Field
        label="Repository"
        hint="Whoever can push to this branch can deploy. With SSH, you get a deploy key next."
      >
        <input required placeholder="https://git.example.org/shop.git#main" {...bind('url')} />
      </ui.Field>
      <ui.Field label="Compose files (optional)" hint="Services that they lack are removed. Volumes stay.">
        <input placeholder="compose.yaml" {...bind('files')} />
      </ui.Field>
      <ui.Field
        label="Token (optional)"
        hint="For a private repository, and for commit statuses. It is never shown again."
      >
        <input type="password" {...bind('token')} />
      </ui.Field>
    </ui.ActionDialog>
  )
}

function PreviewsDialog({ git: { Stack, Previews } }: { readonly git: StackGit }) {
  const [{ pattern, domain }, bind] = useForm({
    pattern: Previews?.Pattern ?? 'preview/*',
    domain: Previews?.Domain ?? '',
  })
  const body = { Previews: { Pattern: pattern.trim(), Domain: domain.trim() } }
  const command = ['essaim', 'stack', 'update', '--previews', pattern, ...toFlags('--preview-domain', domain), Stack]
  return (
    <ui.ActionDialog
      title="Previews"
      confirm="Save"
      command={command}
      run={() => api.call('POST /stacks/{name}/git', { params: { name: Stack }, body })}
    >
      <ui.Field label="Branches" hint="Each gets a stack of its own. Previews that no longer match are removed.">
        <input {...bind('pattern')} />
      </ui.Field>
      <ui.Field label="Domain" hint="All names below it must lead to the cluster.">
        <input placeholder="*.test.example.org" {...bind('domain')} />
      </ui.Field>
    </ui.ActionDialog>
  )
}
