/** Small labels for states and attributes. */
import type { ComponentChildren, JSX } from 'preact'
import type { StateLabel } from '../swarm/states.ts'
import { Icon } from './icon.tsx'

/** Shows a state by icon, text and colour: `<Badge {...nodeLabel(node)} />`. */
export function Badge({ tone, text }: StateLabel): JSX.Element {
  return (
    <span class={`badge ${tone}`}>
      <Icon name={tone} />
      {text}
    </span>
  )
}

/** A neutral label, such as a role or a `key=value` pair. */
export function Tag({ children }: { readonly children: ComponentChildren }): JSX.Element {
  return <span class="tag">{children}</span>
}
