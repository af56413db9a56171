/** The Stacks page: how are the applications doing? */
import type { ComponentType } from 'preact'
import { useEffect, useState } from 'preact/hooks'
import type { Problem } from '../../../../src/shared/api-types/status.ts'
import { href, useParam, useRoute, type PageProps } from '../../app/router.ts'
import { useServices, useStatus } from '../../data/cluster.ts'
import type { Live } from '../../data/live.ts'
import { useMay, useVisibleOnly } from '../../data/user.ts'
import { StopButtons, StopDialog } from './stops.tsx'
import { STACK_ACTIONS } from '../../../../src/shared/api-types/stops.ts'
import {
  ActionButton,
  compareNames,
  Empty,
  formatCount,
  formatList,
  Loaded,
  NewerImages,
  Page,
  Problems,
  serviceNameOf,
  serviceStackOf,
  State,
  Table,
  Tabs,
  type Column,
} from '../../ui/index.ts'
import { Containment } from './containment.tsx'
import { ConnectDialog, Repository } from './git.tsx'
import { Home } from './home.tsx'
import { ReleaseDialogs, ReleaseNotice, Releases } from './releases.tsx'
import { describeStack, StackState, toStackRows, useNewestReleases, type StackRow } from './rows.tsx'
import { Variables } from './variables.tsx'
import './stacks.css'

const PARENTS = [['Stacks', href('stacks')]] as const
const OTHER_TABS = ['releases', 'git', 'containment', 'variables']

export function StacksPage({ name }: PageProps) {
  const mayDeploy = useMay('deployer')
  const deploys = useRoute().params['tab'] === 'deploy' && mayDeploy
  if (name !== '') return <StackPage name={name} deploys={deploys} />
  if (!deploys) return <StackList />
  return (
    <Page
      title="Deploy a stack"
      parents={PARENTS}
      summary="Nothing changes before you have seen the changes and confirmed them."
    >
      <LazyDeploy name="" />
    </Page>
  )
}

/** The editor and the parser of Compose files are large, so they are loaded only here. */
function LazyDeploy({ name }: PageProps) {
  const [live, setLive] = useState<Live<ComponentType<PageProps>>>({})
  useEffect(() => {
    import('./deploy.tsx').then(
      ({ Deploy }) => setLive({ data: Deploy }),
      () => setLive({ error: new Error('the editor could not be loaded; reload the page') }),
    )
  }, [])
  return <Loaded live={live}>{(Deploy) => <Deploy key={name} name={name} />}</Loaded>
}

function createColumns(problems: readonly Problem[] | undefined): readonly Column<StackRow>[] {
  const listNames = ({ name, services }: StackRow) =>
    formatList(services.map((service) => serviceNameOf(service).replace(`${name}_`, '')).sort(compareNames), 6)
  const countTasks = ({ services }: StackRow) =>
    services.reduce((sum, each) => sum + (each.ServiceStatus?.RunningTasks ?? 0), 0)
  return [
    { title: 'Stack', sortBy: ({ name }) => name, cell: ({ name }) => <a href={href('stacks', name)}>{name}</a> },
    { title: 'State', cell: (row) => <StackState row={row} problems={problems} /> },
    { title: 'Services', wideOnly: true, cell: listNames },
    { title: 'Tasks', number: true, sortBy: countTasks, cell: countTasks },
  ]
}

function StackList() {
  const services = useServices()
  const columns = createColumns(useStatus().data?.Problems)
  const releases = useNewestReleases()
  const deploy = useMay('deployer') && (
    <>
      <ActionButton action="connect" role="deployer">
        Connect a repository
      </ActionButton>
      <a class="button primary" href={href('stacks', '', { tab: 'deploy' })}>
        Deploy a stack
      </a>
    </>
  )
  const [action] = useParam('action')
  const empty = (
    <Empty title={`There are no stacks${useVisibleOnly() || ' yet'}`} command="essaim stack deploy shop">
      Paste or drop a Compose file, and see what it would create before you deploy it.
    </Empty>
  )
  return (
    <Page title="Stacks" summary="A stack is an application: the services of one Compose file." actions={deploy}>
      <Loaded live={services}>
        {(all) => (
          <Table
            label="Stacks"
            columns={columns}
            rows={toStackRows(all, releases)}
            rowKey={({ name }) => name}
            empty={empty}
          />
        )}
      </Loaded>
      {action === 'connect' && <ConnectDialog stack="" />}
    </Page>
  )
}

function StackPage({ name, deploys }: PageProps & { readonly deploys: boolean }) {
  const [tab] = useParam('tab')
  const showsReleases = tab === 'releases'
  const live = useServices()
  const services = live.data?.filter((service) => serviceStackOf(service) === name) ?? []
  const status = useStatus().data
  const problems = status?.Problems ?? []
  const { tone, text } = describeStack(services, problems)
  const summary = services.length > 0 && (
    <State tone={tone}>{`${text} · ${formatCount(services.length, 'service')}`}</State>
  )
  const [action] = useParam('action')
  const stackAction = STACK_ACTIONS.find((each) => each === action)
  const actions = services.length > 0 && (
    <>
      <StopButtons services={services} />
      <ActionButton action="restart" role="deployer">
        Restart
      </ActionButton>
    </>
  )
  const showHome = () =>
    services.length === 0 ? (
      <Empty title="This stack has no services" command={['essaim', 'stack', 'deploy', name]}>
        It was removed, or no release has succeeded yet. The tab Releases says which.
      </Empty>
    ) : (
      <Home stack={name} services={services} problems={problems} />
    )
  const mayDeploy = useMay('deployer', name)
  const forDeployers = <Empty title="Only deployers may see the variables">Ask an admin for that role.</Empty>
  return (
    <Page title={name} stack={name} parents={PARENTS} summary={summary} actions={actions}>
      <Problems problems={problems.filter(({ Stack }) => Stack === name)} />
      <NewerImages status={status} stack={name} />
      {!showsReleases && <ReleaseNotice stack={name} />}
      <Tabs
        tabs={{
          '': 'Overview',
          releases: 'Releases',
          git: 'Git',
          containment: 'Containment',
          ...(mayDeploy && { variables: 'Variables', deploy: 'Deploy' }),
        }}
      />
      {showsReleases && <Releases stack={name} />}
      <ReleaseDialogs stack={name} />
      {stackAction && <StopDialog action={stackAction} stack={name} />}
      {deploys && <LazyDeploy name={name} />}
      {tab === 'git' && <Repository stack={name} />}
      {tab === 'variables' && (mayDeploy ? <Variables stack={name} /> : forDeployers)}
      {tab === 'containment' && <Containment stack={name} />}
      {!OTHER_TABS.includes(tab) && !deploys && <Loaded live={live}>{showHome}</Loaded>}
    </Page>
  )
}
