import { useEffect, useRef, useState } from 'preact/hooks'
import type { Service, Task } from '../../../../src/shared/api-types/swarm.ts'
import { messageOf } from '../../../../src/shared/base/errors.ts'
import { hasRunningProcess } from '../../../../src/shared/api-types/task-process.ts'
import { closeDialog, useParam } from '../../app/router.ts'
import { useNodes, useTasks } from '../../data/cluster.ts'
import { Command, Dialog, formatSentence, Loaded, Notice, serviceNameOf } from '../../ui/index.ts'
import { findShownTasks, toSlotName } from './explain.ts'

/** Opens a shell in the task that the parameter `target` names, or else in the first one that runs on a ready node. */
export function ShellDialog({ service }: { readonly service: Service }) {
  const [target] = useParam('target')
  const tasks = useTasks()
  const running = findShownTasks(tasks.data ?? [], service).filter(({ Status }) => hasRunningProcess(Status))
  const nodes = useNodes()
  // The tasks of a dead node keep their last state.
  const reachable = running.filter(({ NodeID }) =>
    nodes.data?.some(({ ID, Status }) => ID === NodeID && Status.State === 'ready'),
  )
  const isWanted = ({ ID }: Task): boolean => target === '' || target === ID
  // The shell must not jump to another task when this one ends.
  const task = (useRef<Task>(null).current ??= reachable.find(isWanted) ?? null)
  const name = task ? toSlotName(task, service) : serviceNameOf(service)
  return (
    <Dialog title={`Shell in ${name}`} wide>
      <Loaded<unknown> live={nodes.data ? tasks : nodes}>
        {() =>
          task ? (
            <Terminal containerId={task.Status.ContainerStatus?.ContainerID ?? ''} />
          ) : (
            <p>{running.some(isWanted) ? 'The node of this task does not respond.' : 'No such task is running.'}</p>
          )
        }
      </Loaded>
      <Command command={['essaim', 'exec', '-it', name, 'sh']} />
      <div class="row dialog-buttons">
        <span class="muted small">Shift+Tab leaves the terminal.</span>
        <button type="button" class="button" onClick={closeDialog}>
          Close
        </button>
      </div>
    </Dialog>
  )
}

function Terminal({ containerId }: { readonly containerId: string }) {
  const element = useRef<HTMLDivElement>(null)
  const [end, setEnd] = useState<{ readonly tone: 'idle' | 'danger'; readonly text: string }>()
  useEffect(() => {
    const closing = new AbortController()
    import('./terminal.ts')
      .then(({ runShell }) => element.current && runShell(element.current, containerId, closing.signal))
      .then(
        () => setEnd({ tone: 'idle', text: 'The shell has ended.' }),
        (error: unknown) => setEnd({ tone: 'danger', text: formatSentence(messageOf(error)) }),
      )
    return () => closing.abort()
  }, [containerId])
  return (
    <>
      <div ref={element} class="service-terminal" />
      <div role="status">{end && <Notice tone={end.tone}>{end.text}</Notice>}</div>
    </>
  )
}
