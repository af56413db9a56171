/** Shows how the services of a stack are isolated from their nodes. */
import {
  describeReach,
  describeUserIds,
  type ServiceContainment,
} from '../../../../src/shared/api-types/containment.ts'
import { api } from '../../api.ts'
import { useParam } from '../../app/router.ts'
import { useLive } from '../../data/live.ts'
import * as ui from '../../ui/index.ts'

const CONTAINED =
  "Root in this stack is nobody on the nodes. It reaches neither their unpublished ports nor the cloud's metadata."
const NOT_CONTAINED = "This stack runs as in Docker. Root in it has the id of the node's root."

function createColumns(isContained: boolean): readonly ui.Column<ServiceContainment>[] {
  return [
    { title: 'Service', cell: ({ Name }) => Name },
    { title: 'User ids', cell: (service) => describeUserIds(service, isContained) },
    { title: 'Also reaches', cell: describeReach },
    {
      title: 'Tasks',
      cell: ({ Outdated }) => (Outdated ? <ui.State tone="warning">Not replaced yet</ui.State> : 'Current'),
    },
  ]
}

export function Containment({ stack }: { readonly stack: string }) {
  const live = useLive('GET /stacks/{name}/containment', { params: { name: stack }, everyMs: 3_000 })
  const [action] = useParam('action')
  const empty = <ui.Empty title="This stack has no services">The setting also holds for later ones.</ui.Empty>
  return (
    <ui.Loaded live={live}>
      {({ Contained, Services }) => (
        <ui.Section
          title={Contained ? 'Contained' : 'Not contained'}
          summary={Contained ? `${CONTAINED} The table shows the exceptions.` : NOT_CONTAINED}
          actions={
            <ui.ActionButton action={Contained ? 'uncontain' : 'contain'} role="admin">
              {Contained ? 'Turn off' : 'Contain'}
            </ui.ActionButton>
          }
        >
          <ui.Table
            label="Containment"
            columns={createColumns(Contained)}
            rows={Services}
            rowKey={({ Name }) => Name}
            empty={empty}
          />
          {['contain', 'uncontain'].includes(action) && <SwitchDialog stack={stack} turnsOn={action === 'contain'} />}
        </ui.Section>
      )}
    </ui.Loaded>
  )
}

function SwitchDialog({ stack, turnsOn }: { readonly stack: string; readonly turnsOn: boolean }) {
  return (
    <ui.ActionDialog
      title={turnsOn ? `Contain ${stack}` : `Stop containing ${stack}`}
      confirm={turnsOn ? 'Contain' : 'Turn off'}
      command={['essaim', 'stack', 'contain', ...(turnsOn ? [] : ['--off']), stack]}
      run={() => api.call('POST /stacks/{name}/containment', { params: { name: stack }, body: { Contained: turnsOn } })}
    >
      <p>This replaces the stack's tasks, also those of its databases. Volumes stay as they are.</p>
    </ui.ActionDialog>
  )
}
