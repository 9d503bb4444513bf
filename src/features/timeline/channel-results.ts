/** Finds the result of a channel's update in a change to the store. */
import { isDeepStrictEqual } from 'node:util'
import type { Change } from '../../store/view.ts'
import type { Occurrence } from './entry.ts'

export function channelResult(
  { id, before, after }: Extract<Change, { table: 'channels' }>,
  shared: Pick<Occurrence, 'id' | 'isShared'>,
): Occurrence | undefined {
  if (after?.status.result === undefined) return undefined
  const { result } = after.status
  if (isDeepStrictEqual(result, before?.status.result)) return undefined
  return {
    ...shared,
    kind: `bundle-${result.outcome}`,
    severity: result.outcome === 'applied' ? 'info' : 'warning',
    message: result.message,
    subjectId: id,
    subject: after.spec.Name,
  }
}
