/** Finds the data policy of a slot. Partners (`partners.ts`) share it, to decide alike. */
import { features } from '../../store/features.ts'
import { dataPolicy, type DataPolicy } from '../../store/specs/data-policy.ts'
import type { ServiceSpec } from '../../store/specs/spec.ts'
import type { Service } from '../../store/tables/services.ts'
import type { SlotData } from '../../store/tables/slot-volumes.ts'
import type { StoreView } from '../../store/view.ts'
import { isUsable } from '../model/node-condition.ts'
import { allowedStandbyDelayMs } from './standby-rules.ts'
import { startsAfresh } from './claims.ts'
import { allowsNode, partnersOf, sharersOf, type RecordView } from './partners.ts'
import { isCopyable } from '../model/task-volumes.ts'
import { nodesAt } from '../model/site-slots.ts'

const NOWHERE = { nodeId: '', volumes: [] }

export function policyOf(
  view: RecordView,
  service: Service,
  data: SlotData | undefined,
): DataPolicy {
  if (data !== undefined && startsAfresh(data)) return dataPolicy({})
  const { current, site } = data ?? { current: NOWHERE }
  const { nodeId, volumes } = current
  const members = [{ service, record: data }, ...(data ? sharersOf(view, service.spec, data) : [])]
  // A restored partner has no record until it is resumed.
  const held = partnersOf(view, service.spec, volumes, site).filter((partner) => {
    return partner.service.awaitedVolumes !== undefined
  })
  const policy = dataPolicy(service.spec, {
    partners: [...members.slice(1), ...held].map((partner) => partner.service.spec),
    waitsForVolumes: view.store.cluster()?.spec.WaitForVolumes,
    allowsStandby: (spec) => allowsStandby(view.store, spec),
  })
  return mustGather(view, nodeId, members) ? { ...policy, onDrain: 'move' } : policy
}

/** Sealed options cannot be checked here, and to wait for the data is the safe choice. */
function allowsStandby(store: StoreView, spec: ServiceSpec): boolean {
  if (!features(store).standbys) return false
  const isSealed = spec.TaskTemplate.ContainerSpec.SealedOptions !== undefined
  return isSealed || allowedStandbyDelayMs(store, spec) !== undefined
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
  if (
    others.length === 0 ||
    others.some(({ service }) => dataPolicy(service.spec).onDrain === 'wait')
  )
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
