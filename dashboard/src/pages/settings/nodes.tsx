import { useState } from 'preact/hooks'
import { href } from '../../app/router.ts'
import { useNodes } from '../../data/cluster.ts'
import { useLive } from '../../data/live.ts'
import { Command, formatCount, Loaded, Section } from '../../ui/index.ts'

export function AddNode() {
  const managers = useNodes().data?.flatMap(({ ManagerStatus }) => ManagerStatus ?? []) ?? []
  const address = managers.find(({ Leader }) => Leader)?.Addr ?? 'MANAGER:2377'
  // A token lets any machine join, so it is neither loaded nor shown before somebody asks.
  const [role, setRole] = useState<'Worker' | 'Manager'>()
  const swarm = useLive(role && 'GET /swarm')
  const advice =
    managers.length < 3
      ? 'With three, it survives the loss of one, so add managers first.'
      : 'That is enough for most clusters, so add workers.'
  return (
    <Section title="Add a node" summary={`The cluster has ${formatCount(managers.length, 'manager')}. ${advice}`}>
      <p>If you reach the new machine with SSH, one command on your computer installs Essaim and lets it join:</p>
      <Command command={`essaim node add ${managers.length < 3 ? '--manager ' : ''}root@HOST`} />
      <p>Otherwise install Essaim on the machine, and check that it has all that a node needs:</p>
      <Command command="essaim system check" />
      <p>Then let it join. Managers keep the cluster's state, and run tasks as workers do.</p>
      <div class="row">
        {(['Worker', 'Manager'] as const).map((each) => (
          <button type="button" class="button" aria-pressed={each === role} onClick={() => setRole(each)}>
            Show the command for a {each.toLowerCase()}
          </button>
        ))}
      </div>
      {role && (
        <Loaded live={swarm}>
          {({ JoinTokens }) => <Command command={['essaim', 'swarm', 'join', '--token', JoinTokens[role], address]} />}
        </Loaded>
      )}
      <p class="muted">
        Keep the token secret. The machine appears under <a href={href('nodes')}>Nodes</a> a few seconds after it has
        joined.
      </p>
    </Section>
  )
}
