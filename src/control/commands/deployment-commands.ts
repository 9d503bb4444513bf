/** Cancels the deployment of a stack. */
import { isActive, type Deployment } from '../../store/tables/deployments.ts'
import { putAction, type Action } from '../../store/transactions/transaction.ts'

/** A deployment that has not started ends here. The leader stops one that is running. */
export function cancellation(
  deployment: Deployment,
  cancel: NonNullable<Deployment['cancel']>,
): Action[] {
  const { meta: _meta, ...record } = deployment
  if (!isActive(record.state)) return []
  if (record.state === 'running')
    return [putAction('deployments', { ...record, cancel }, deployment)]
  const Reasons = [`Deployment ${record.number} had not started, so it has changed nothing.`]
  const Result = { Kind: 'interrupted', Reasons, Culprits: [], Advice: [] } as const
  const ended = { cancel, state: 'cancelled', progress: { ...record.progress, Result } } as const
  return [putAction('deployments', { ...record, ...ended }, deployment)]
}
