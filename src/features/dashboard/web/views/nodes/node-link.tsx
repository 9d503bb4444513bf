import type { JSX } from 'preact'
import { useDashboard } from '../../dashboard-context.ts'
import { useSelection } from '../../observable.ts'
import { Link, pathOf } from '../../router.tsx'

/** Shows a node's name as a link to its page, or the start of its ID if it has been removed. */
export function NodeLink({ id }: { readonly id: string }): JSX.Element {
  const name = useSelection(useDashboard().swarm.state, ({ nodes }) => nodes.get(id)?.Name)
  if (name === undefined) return <span>{id.slice(0, 12)}</span>
  return <Link href={pathOf('nodes', id)}>{name}</Link>
}
