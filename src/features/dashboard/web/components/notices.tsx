/** The empty, loading and error states of views. */
import type { ComponentChildren, JSX } from 'preact'
import { nameList } from '../../../../base/wording.ts'
import { messageOf } from '../api/api.ts'
import type { Resource } from '../api/use-resource.ts'
import { useIsManager, useSwarm } from '../dashboard-context.ts'
import type { Tone } from '../swarm/states.ts'
import type { SwarmState } from '../swarm/swarm-state.ts'
import { Ago } from './ago.tsx'
import { Command } from './command.tsx'
import { Icon } from './icon.tsx'

interface WithChildren {
  readonly children?: ComponentChildren
}

/** A highlighted message. Screen readers announce one whose tone is `bad` immediately. */
export function Notice({ tone, children }: WithChildren & { readonly tone: Tone }): JSX.Element {
  return (
    <div class={`notice ${tone}`} role={tone === 'bad' ? 'alert' : undefined}>
      <Icon name={tone} />
      <div>{children}</div>
    </div>
  )
}

interface EmptyProps extends WithChildren {
  readonly title: string
  /** A command that would create the first item. */
  readonly command?: string | undefined
}

export function Empty({ title, command, children }: EmptyProps): JSX.Element {
  return (
    <div class="empty">
      <strong>{title}</strong>
      {children !== undefined && <p class="muted">{children}</p>}
      {command !== undefined && <Command text={command} />}
    </div>
  )
}

export function Loading({ children = 'Loading…' }: WithChildren): JSX.Element {
  return (
    <div class="loading muted" role="status">
      {children}
    </div>
  )
}

interface LoadedProps<T> {
  readonly resource: Resource<T>
  readonly children: (data: T) => ComponentChildren
}

/** Renders a resource once it has arrived. If a refresh fails, the old data stays, with its age. */
export function Loaded<T>({ resource, children }: LoadedProps<T>): JSX.Element {
  const { data, error, timeMs, reload } = resource
  if (data === undefined && error === undefined) return <Loading />
  return (
    <>
      {error !== undefined && (
        <Notice tone="bad">
          <p>{messageOf(error)}</p>
          {timeMs !== undefined && (
            <p>
              The data below was read <Ago time={timeMs} />.
            </p>
          )}
          <button type="button" onClick={reload}>
            Try again
          </button>
        </Notice>
      )}
      {data !== undefined && children(data)}
    </>
  )
}

/** Mounts its children only on a manager. `what` is the subject of a sentence: `The audit log`. */
export function OnManager({
  what,
  children,
}: WithChildren & { readonly what: string }): JSX.Element {
  return useIsManager() ? <>{children}</> : <NeedsManager what={what} />
}

function NeedsManager({ what }: { readonly what: string }): JSX.Element {
  return <Empty title={`${what} can only be shown on a manager`}>{managerAdvice(useSwarm())}</Empty>
}

/** Tells the user of a node that is not a manager where to go. */
export function managerAdvice({ source, nodes }: SwarmState): string {
  const managers = [...nodes.values()].filter(({ Role }) => Role === 'manager')
  if (managers.length === 0) return `${source.Name} is not an active member of a swarm.`
  const names = nameList(managers.map(({ Name, Address }) => `${Name} (${Address})`))
  const which = managers.length === 1 ? names : `one of the managers: ${names}`
  return `${source.Name} is a worker. Open the dashboard on ${which}.`
}
