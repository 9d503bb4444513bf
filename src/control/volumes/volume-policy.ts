/**
 * What a slot does when it cannot run on the node with its data. Partners (`partners.ts`) must
 * decide alike, so the strictest label of any of them applies to all.
 */
import { features } from '../../store/features.ts'
import {
  MOVE,
  PIN,
  VOLUMES_LABEL,
  copySchedule,
  isPinned,
  movesVolumes,
} from '../../store/specs/service-labels.ts'
import { STANDBY_LABEL, wantsStandby } from '../../store/specs/standby.ts'
import { COPY_AGE_LABEL, failoverDelayMs, maxCopyAgeMs } from '../../store/specs/volume-failover.ts'
import type { ServiceSpec } from '../../store/specs/spec.ts'
import type { Service } from '../../store/tables/services.ts'
import type { SlotData } from '../../store/tables/slot-volumes.ts'
import type { StoreView } from '../../store/view.ts'
import { allowedStandbyDelayMs } from '../commands/standby-rules.ts'
import { isUsable } from '../orchestrator/slots.ts'
import { startsAfresh } from './claims.ts'
import { allowsNode, partnersOf, sharersOf, type RecordView } from './partners.ts'
import { isCopyable } from './task-volumes.ts'
import { nodesAt } from '../sites/site-slots.ts'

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

const NOWHERE = { nodeId: '', volumes: [] }

export function policyOf(
  view: RecordView,
  service: Service,
  data: SlotData | undefined,
): VolumePolicy {
  if (data !== undefined && startsAfresh(data)) return UNBOUND
  const { current, site } = data ?? { current: NOWHERE }
  const { nodeId, volumes } = current
  const members = [{ service, record: data }, ...(data ? sharersOf(view, service.spec, data) : [])]
  // A restored partner has no record until it is resumed.
  const held = partnersOf(view, service.spec, volumes, site).filter((partner) => {
    return partner.service.awaitedVolumes !== undefined
  })
  const specs = [...members, ...held].map((member) => member.service.spec)
  const labels = specs.map(({ Labels }) => Labels)
  const cause = (label: string, has: typeof isPinned): string | undefined =>
    nameCause(specs, label, has)
  const pin = cause(`${VOLUMES_LABEL}=${PIN}`, isPinned)
  const move = cause(`${VOLUMES_LABEL}=${MOVE}`, movesVolumes) ?? standbyCause(view.store, specs)
  const age = cause(COPY_AGE_LABEL, (each) => maxCopyAgeMs(each) < Infinity)
  const swarm = view.store.cluster()?.spec.WaitForVolumes ? '--wait-for-volumes' : undefined
  return {
    mode: mustGather(view, nodeId, members) ? 'move' : labelledMode({ pin, move }),
    waitsBecause: pin ?? move ?? age ?? swarm,
    acceptsLeftovers: move === undefined || labels.some((each) => copySchedule(each) !== undefined),
    failoverDelayMs: Math.max(...labels.map(failoverDelayMs)),
    maxCopyAgeMs: Math.min(...labels.map(maxCopyAgeMs)),
  }
}

function standbyCause(store: StoreView, specs: readonly ServiceSpec[]): string | undefined {
  if (!specs.some((spec) => getsStandby(store, spec))) return undefined
  return nameCause(specs, STANDBY_LABEL, wantsStandby)
}

/** Sealed options cannot be checked here, and to wait for the data is the safe choice. */
function getsStandby(store: StoreView, spec: ServiceSpec): boolean {
  if (!wantsStandby(spec.Labels) || !features(store).standbys) return false
  const isSealed = spec.TaskTemplate.ContainerSpec.SealedOptions !== undefined
  return isSealed || allowedStandbyDelayMs(store, spec) !== undefined
}

function labelledMode(causes: Record<'pin' | 'move', string | undefined>): VolumePolicy['mode'] {
  if (causes.pin !== undefined) return 'pin'
  return causes.move === undefined ? 'default' : 'move'
}

/** Names the label if any of the services has it. The first is the one that asks. */
function nameCause(
  specs: readonly ServiceSpec[],
  label: string,
  has: typeof isPinned,
): string | undefined {
  const spec = specs.find(({ Labels }) => has(Labels))
  if (spec === undefined) return undefined
  return spec === specs[0] ? label : `${label} on service ${spec.Name}`
}

/**
 * Whether the volumes move, without any label, because a new partner cannot run on their node and
 * another node suits all. The order in which a stack's services are created then does not matter.
 */
function mustGather(
  view: RecordView,
  nodeId: string,
  members: readonly { readonly service: Service; readonly record: SlotData | undefined }[],
): boolean {
  const newcomers = members.filter(({ record }) => record?.isNewcomer)
  const others = members.filter((member) => !newcomers.includes(member))
  if (!newcomers.some(({ service }) => !allowsNode(view, service, nodeId))) return false
  if (others.length === 0 || others.some(({ service }) => isPinned(service.spec.Labels)))
    return false
  const home = view.get('nodes', nodeId)
  if (home === undefined || !isUsable(home)) return false
  return canGather(
    view.store,
    members.map(({ service }) => service.spec),
    members[0]?.record?.site,
  )
}

/** Whether the services' volumes can be moved to a node that meets the constraints of all. */
export function canGather(store: StoreView, specs: readonly ServiceSpec[], site?: string): boolean {
  if (!specs.every(({ TaskTemplate }) => isCopyable(TaskTemplate))) return false
  return nodesAt(store, site).some((node) => {
    return isUsable(node) && specs.every((spec) => allowsNode(store, { spec }, node.id))
  })
}
