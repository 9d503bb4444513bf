/**
 * Builds the summaries of nodes, services and tasks. The store does not check the type of every
 * field that a worker reports, so those fields are checked here before they reach a client.
 */
import { isDirty } from '../../control/state/outdated-tasks.ts'
import { isJob, serviceMode } from '../../control/model/service-mode.ts'
import { AUTOSCALE_LABEL } from '../../store/specs/autoscale-policy.ts'
import type { Node } from '../../store/tables/nodes.ts'
import type { Service } from '../../store/tables/services.ts'
import type { Task } from '../../store/tables/tasks.ts'
import type { StoreView } from '../../store/view.ts'
import { nodeStatusJson } from '../nodes/node-json.ts'
import type { SwarmControl } from '../../cluster/interfaces.ts'
import { reportedDesiredState } from '../services/task-json.ts'
import type { NodeSummary, ServiceSummary, TaskSummary } from './change-json.ts'
import { withHostnames } from '../../control/volumes/move-text.ts'
import { STACK_LABEL } from '../../store/specs/spec.ts'
import { isNodeUnknown, knownCounts, type Contact } from '../nodes/lost-contact.ts'
import type { TaskFilter } from '../../store/specs/standby.ts'

const HEALTH_STATES: ReadonlySet<unknown> = new Set(['starting', 'healthy', 'unhealthy'])

export function nodeSummary(
  node: Node,
  swarm: Contact & Pick<SwarmControl, 'leaderId' | 'linkState'>,
): NodeSummary {
  const { spec, description } = node
  const isLost = isNodeUnknown(swarm, node)
  return {
    ID: node.id,
    Name: description.hostname,
    Role: spec.Role,
    IsLeader: swarm.leaderId() === node.id,
    Availability: spec.Availability,
    State: isLost ? 'unknown' : node.status.state,
    Message: nodeStatusJson(node, swarm.linkState?.(node.id)).Message ?? '',
    Address: node.advertiseHost,
    Architecture: description.platform.architecture,
    NanoCPUs: description.resources.nanoCpus,
    MemoryBytes: description.resources.memoryBytes,
    Version: textOrEmpty(description.engineVersion),
    Executor: textOrEmpty(description.executor.name),
    Labels: spec.Labels ?? {},
    IsLowOnDisk: description.isLowOnDisk === true,
    UpdatedAt: node.meta.updatedAt,
  }
}

export function serviceSummary(
  service: Service,
  store: StoreView,
  swarm: Contact,
  shown?: TaskFilter,
): ServiceSummary {
  const { spec, meta, updateStatus: update } = service
  const { runningTasks, desiredTasks, completedTasks, unknownTasks } = knownCounts(
    swarm,
    store,
    service,
    shown,
  )
  return {
    ID: service.id,
    Name: spec.Name,
    Stack: spec.Labels?.[STACK_LABEL] ?? '',
    Image: shortImage(spec.TaskTemplate.ContainerSpec.Image),
    Mode: serviceMode(spec),
    RunningTasks: runningTasks,
    DesiredTasks: desiredTasks,
    ...(unknownTasks > 0 && { UnknownTasks: unknownTasks }),
    ...(isJob(spec) && { CompletedTasks: completedTasks }),
    ...(service.scheduleStatus && { IsScheduled: true }),
    IsAutoscaled: spec.Labels?.[AUTOSCALE_LABEL] !== undefined,
    Ports: (service.endpoint?.ports ?? []).map((port) => ({
      Published: port.publishedPort,
      Target: port.targetPort,
      Protocol: port.protocol,
      Mode: port.publishMode,
      ...(port.addresses && { Addresses: port.addresses }),
    })),
    SpecVersion: service.specVersion,
    HasPreviousSpec: service.previousSpec !== undefined,
    ...(update && {
      Update: {
        State: update.state,
        Message: update.message,
        StartedAt: update.startedAt,
        ...(update.completedAt !== undefined && { CompletedAt: update.completedAt }),
        ...(service.canary && { Canary: service.canary.state }),
      },
    }),
    CreatedAt: meta.createdAt,
    UpdatedAt: meta.updatedAt,
  }
}

export function taskSummary(task: Task, store: StoreView): TaskSummary {
  const { state, timestamp, message, err, health, container } = task.status
  const service = store.get('services', task.serviceId)
  return {
    ID: task.id,
    ServiceID: task.serviceId,
    Slot: task.slot,
    NodeID: task.nodeId,
    State: state,
    DesiredState: reportedDesiredState(task),
    Timestamp: timestamp,
    Message: message,
    ...(err !== undefined && { Err: withHostnames(store, err) }),
    ...(health !== undefined && HEALTH_STATES.has(health) && { Health: health }),
    ...(typeof container?.id === 'string' && { ContainerID: container.id }),
    ...(typeof container?.exitCode === 'number' && { ExitCode: container.exitCode }),
    ...(service !== undefined && isDirty(store, service, task) && { IsOutdated: true }),
    CreatedAt: task.meta.createdAt,
  }
}

/** Removes the digest from a reference that also has a tag. */
export function shortImage(reference: string): string {
  return reference.replace(/@(?<=:[^/@]+@)[^@]*$/, '')
}

function textOrEmpty(value: unknown): string {
  return typeof value === 'string' ? value : ''
}
