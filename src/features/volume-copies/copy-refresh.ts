/** Updates a service's standbys and scheduled copies ahead of their time. */
import { backoffMs } from '../../base/backoff.ts'
import { delay } from '../../base/clock.ts'
import type { ClockAndLog } from '../../base/components.ts'
import { deadline, pause } from '../../base/deadline.ts'
import { isSwarmError, preconditionError } from '../../base/errors.ts'
import { isUsable } from '../../control/model/node-condition.ts'
import { shouldRun } from '../../control/model/task-state.ts'
import { wantsCopies } from '../../control/transfers/job-finder.ts'
import { recordCopy } from '../../control/volumes/copy-records.ts'
import { dataOfRecord, dataOfService, type SlotDataView } from '../../control/volumes/slot-data.ts'
import { findPair, wantsStandby } from '../../store/specs/standby.ts'
import type { Service } from '../../store/tables/services.ts'
import type { Proposer } from '../../store/transactions/transaction.ts'
import type { StoreView } from '../../store/view.ts'
import type { CopierComponents, CopyProgress } from './interfaces.ts'

/** A copy that makes no progress for this long is given up. This allows for a quick reboot. */
const STALL_MS = 60_000
const RETRY = { minMs: 250, maxMs: 10_000 }
const POLL_MS = 100

interface Components extends ClockAndLog, CopierComponents {
  readonly store: StoreView
  readonly proposer: Proposer
}

interface Options {
  readonly signal: AbortSignal
  readonly onProgress: (progress: CopyProgress) => void
}

/** Makes one copy. @throws SwarmError if it must be tried again */
type Attempt = (components: Components, data: SlotDataView, options: Options) => Promise<void>

/** Waits for copies that are taken after this call, and describes those that were given up. */
export async function refreshCopies(
  components: Components,
  service: Service,
  signal: AbortSignal,
): Promise<string[]> {
  const slots = dataOfService(components.store, service).filter(({ tasks }) =>
    tasks.some(shouldRun),
  )
  const failures = slots.map(async (data) => {
    const name = `${service.spec.Name}.${data.slot}`
    const update = async (subject: string, attempt: Attempt): Promise<string[]> => {
      const reason = await keepTrying(components, data, attempt, signal)
      return reason === undefined ? [] : [`Could not update the ${subject} of ${name}: ${reason}`]
    }
    return [
      ...(wantsStandby(service.spec.Labels) ? await update('standby', copyToStandby) : []),
      ...(wantsCopies(data) ? await update('scheduled copy', repeatScheduledCopy) : []),
    ]
  })
  return (await Promise.all(failures)).flat()
}

/** Returns the reason for giving up, or undefined after a success. */
async function keepTrying(
  components: Components,
  { record }: SlotDataView,
  attempt: Attempt,
  signal: AbortSignal,
): Promise<string | undefined> {
  const { clock, store } = components
  using limit = deadline(clock, STALL_MS, 'copy', signal)
  let reason = `it made no progress for ${STALL_MS / 1000} s`
  let failures = 0
  let progress = ''
  let hasFailedHalfway = false
  const onProgress = ({ phase, doneBytes }: CopyProgress): void => {
    // A copy that keeps failing halfway would otherwise never be given up.
    if (progress !== `${phase} ${doneBytes}` && !hasFailedHalfway) limit.extend()
    progress = `${phase} ${doneBytes}`
  }
  do {
    const data = dataOfRecord(store, store.get('slotVolumes', record.id))
    try {
      if (data !== undefined) await attempt(components, data, { signal: limit.signal, onProgress })
      return undefined
    } catch (error) {
      if (limit.signal.aborted) break
      if (!isSwarmError(error)) throw error
      reason = error.message
      hasFailedHalfway = progress !== ''
    }
  } while (await pause(clock, backoffMs(failures++, RETRY), limit.signal))
  return reason
}

const copyToStandby: Attempt = async ({ store, clock, askPrimary }, { record }, options) => {
  const pair = findPair(store, record)
  if (pair === undefined) throw preconditionError('it has no standby yet')
  for (let sinceMs: number | undefined; ; await delay(clock, POLL_MS, options.signal)) {
    const status = await askPrimary(pair, sinceMs, options.signal)
    if (status.isCopied) return
    if (status.progress !== undefined) options.onProgress(status.progress)
    sinceMs = status.sinceMs
  }
}

/** The leader chooses the node for the first copy, which it makes without being asked. */
const repeatScheduledCopy: Attempt = async (components, data, options) => {
  const { store, volumeCopier } = components
  const copy = data.copies.find(({ nodeId }) => {
    return data.canRunOn(nodeId) && isUsable(store.get('nodes', nodeId))
  })
  if (copy === undefined)
    throw preconditionError(data.record.copyError ?? 'no node that is up has a copy')
  const { volumes, nodeId: fromNodeId } = data.current
  const route = { volumes, fromNodeId, toNodeId: copy.nodeId }
  const request = { ...route, existing: 'refuse', containers: 'pause' } as const
  await recordCopy(components, route, await volumeCopier.copy(request, options))
}
