/**
 * What a slot does when it cannot run on the node with its data. Partners (`partners.ts`) must
 * decide alike, so the strictest label of any of them applies to all.
 */
import {
  MOVE,
  PIN,
  VOLUMES_LABEL,
  copySchedule,
  isPinned,
  movesVolumes,
} from '../../store/specs/service-labels.ts'
import { COPY_AGE_LABEL, failoverDelayMs, maxCopyAgeMs } from '../../store/specs/volume-failover.ts'
import type { Service } from '../../store/tables/services.ts'
import type { SlotData } from '../../store/tables/slot-volumes.ts'
import { startsAfresh } from './claims.ts'
import { sharersOf, type RecordView } from './partners.ts'

export interface VolumePolicy {
  readonly mode: 'pin' | 'move' | 'default'
  /** Names the setting that forbids a start on an empty volume. Undefined if none does. */
  readonly waitsBecause: string | undefined
  /** Whether a failover may use the copy that a move has left behind. */
  readonly acceptsLeftovers: boolean
  readonly failoverDelayMs: number
  readonly maxCopyAgeMs: number
}

const UNBOUND: VolumePolicy = {
  mode: 'default',
  waitsBecause: undefined,
  acceptsLeftovers: true,
  failoverDelayMs: 0,
  maxCopyAgeMs: Infinity,
}

export function policyOf(
  view: RecordView,
  service: Service,
  data: SlotData | undefined,
): VolumePolicy {
  if (data !== undefined && startsAfresh(data)) return UNBOUND
  const sharers = data === undefined ? [] : sharersOf(view, service.spec, data.current)
  const specs = [service, ...sharers.map((sharer) => sharer.service)].map(({ spec }) => spec)
  const labels = specs.map(({ Labels }) => Labels)
  const cause = (label: string, has: typeof isPinned): string | undefined => {
    const name = specs.find(({ Labels }) => has(Labels))?.Name
    if (name === undefined) return undefined
    return name === service.spec.Name ? label : `${label} on service ${name}`
  }
  const pin = cause(`${VOLUMES_LABEL}=${PIN}`, isPinned)
  const move = cause(`${VOLUMES_LABEL}=${MOVE}`, movesVolumes)
  const age = cause(COPY_AGE_LABEL, (each) => maxCopyAgeMs(each) < Infinity)
  const swarm = view.store.cluster()?.spec.WaitForVolumes ? '--wait-for-volumes' : undefined
  const unpinnedMode = move === undefined ? 'default' : 'move'
  return {
    mode: pin === undefined ? unpinnedMode : 'pin',
    waitsBecause: pin ?? move ?? age ?? swarm,
    acceptsLeftovers: move === undefined || labels.some((each) => copySchedule(each) !== undefined),
    failoverDelayMs: Math.max(...labels.map(failoverDelayMs)),
    maxCopyAgeMs: Math.min(...labels.map(maxCopyAgeMs)),
  }
}
