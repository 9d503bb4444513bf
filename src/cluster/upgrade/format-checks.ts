/** Rejects proposals that need a newer format, and joining nodes that only read an older one. */
import { preconditionError } from '../../base/errors.ts'
import { FIRST_FORMAT, formatOf, releaseOf } from '../../store/format.ts'
import type { TableDefinitions } from '../../store/tables.ts'
import type { NodeDescription } from '../../store/tables/nodes.ts'
import { minimumFormatFor } from '../../store/transactions/transaction-shape.ts'
import type { Action } from '../../store/transactions/transaction.ts'
import type { StoreView } from '../../store/view.ts'
import type { MemberFormats } from './member-formats.ts'

interface Components {
  readonly store: Pick<StoreView, 'cluster'>
  readonly formats: Pick<MemberFormats, 'lacking'>
  readonly tables?: TableDefinitions | undefined
}

/**
 * Returns the format for proposing `actions`: the swarm's own, or the one that they raise it to.
 * @throws FAILED_PRECONDITION if the actions or `minimum` need a newer format than the swarm's
 */
export function proposalFormat(
  { store, formats, tables }: Components,
  actions: readonly Action[],
  minimum = 0,
): number {
  const current = formatOf(store)
  const raise = actions.find((action) => action.type === 'raiseFormat')
  if (raise !== undefined) return raise.format
  const needed = Math.max(
    current,
    minimum,
    ...actions.map((action) => minimumFormatFor(action, tables)),
  )
  if (needed === current) return current
  const lacking = formats.lacking(needed).join(', ') || 'the last node has only just been upgraded'
  throw preconditionError(
    `this needs Skein ${releaseOf(needed)} or later on every node: ${lacking}; upgrade them, ` +
      'or continue without them: skein swarm upgrade --force',
  )
}

interface JoiningNode {
  /** The newest format that the node reads. Release 0.1.0 does not send it. */
  readonly format?: number
  readonly description: NodeDescription
}

/** @throws FAILED_PRECONDITION if the joining node cannot read the swarm's format */
export function assertCanReadLog(
  store: StoreView,
  { format = FIRST_FORMAT, description }: JoiningNode,
): void {
  const current = formatOf(store)
  if (format >= current) return
  const { hostname, engineVersion } = description
  const needed = `this swarm needs Skein ${releaseOf(current)} or later`
  const message = `swarm join: ${needed}, and ${hostname} runs ${engineVersion}; upgrade it first`
  throw preconditionError(message)
}
