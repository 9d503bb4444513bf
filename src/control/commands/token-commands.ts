/** Creates labelled join tokens, and counts their uses. */
import { SwarmError, invalidArgument } from '../../base/errors.ts'
import { floatingLabelProblem } from '../../store/specs/floating-label.ts'
import { CANDIDATE, MANAGER_LABEL, nodeLabelProblem } from '../../store/specs/node-labels.ts'
import type { LabelledToken, LabelledTokenSpec } from '../../store/tables/labelled-tokens.ts'
import type { Action } from '../../store/transactions/transaction.ts'
import type { StoreView } from '../../store/view.ts'
import { assertSpecSize, updateAction } from '../model/entry-size.ts'

/** @throws INVALID_ARGUMENT */
export function createLabelledToken(
  store: StoreView,
  { id, spec }: Pick<LabelledToken, 'id' | 'spec'>,
): readonly Action[] {
  assertSpecSize(`join token ${spec.Name}`, spec)
  assertValidLabels(store, spec)
  return [{ type: 'create', table: 'labelledTokens', object: { id, spec, uses: 0 } }]
}

/**
 * Returns the action that counts a new node. It fails if the token has changed or been removed by
 * the time that it is applied.
 * @throws UNAUTHENTICATED if the token is used up; INVALID_ARGUMENT
 */
export function useLabelledToken(store: StoreView, token: LabelledToken): Action {
  const { spec, uses } = token
  assertValidLabels(store, spec)
  if (uses >= (spec.MaxUses ?? Number.POSITIVE_INFINITY)) {
    const problem = `join token ${spec.Name}: used up (--max-uses ${spec.MaxUses})`
    throw new SwarmError('UNAUTHENTICATED', `${problem}; ask a manager for a new one`)
  }
  return updateAction('labelledTokens', { ...token, uses: uses + 1 })
}

function assertValidLabels(store: StoreView, spec: LabelledTokenSpec): void {
  const problem = labelProblem(store, spec)
  if (problem !== undefined) throw invalidArgument(`join token ${spec.Name}: ${problem}`)
}

function labelProblem(store: StoreView, { Labels }: LabelledTokenSpec): string | undefined {
  if (Object.hasOwn(Labels, MANAGER_LABEL)) {
    return (
      `label ${MANAGER_LABEL} is not allowed, because a promoted node can read every secret; ` +
      'once the node has joined, add the label with: ' +
      `skein node update --label-add ${MANAGER_LABEL}=${CANDIDATE} NODE`
    )
  }
  if (Object.hasOwn(Labels, '')) return 'a label has no name; use the form KEY=VALUE'
  const node = { spec: { Role: 'worker', Availability: 'active', Labels } } as const
  return nodeLabelProblem(Labels) ?? floatingLabelProblem(node, store.list('nodes'))
}
