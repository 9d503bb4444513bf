/** Derives the traits of the settings that only standalone containers have. */
import { taskTraits, type TaskSettings } from '../../policy/admission/task-traits.ts'
import type { Trait } from '../../policy/admission/traits.ts'
import type { ContainerCreateRequest } from '../../runtime/standalone-container.ts'
import type { NodeContainers } from '../../containers/interfaces.ts'
import { isOnHostNetwork } from '../../store/tables/tasks.ts'

type ContainerSettings = Pick<ContainerCreateRequest, 'spec' | 'local' | 'network'>

/** The runtime and systemd act on annotations with these prefixes. */
const RUNTIME_ANNOTATION =
  /^(?:run\.oci|org\.systemd|module\.wasm|dev\.gvisor|io\.katacontainers)\./

export function settingsOf({ spec, local, network }: ContainerSettings): TaskSettings {
  return {
    kind: 'container',
    spec,
    isOnHostNetwork: network.type === 'host',
    access: local,
    cpuQuota: local.limits?.cpuQuota,
  }
}

/** `visited` holds the containers that the caller has seen, because references can form a cycle. */
export function standaloneTraits(
  containers: NodeContainers,
  container: ContainerSettings,
  visited: readonly string[] = [],
): Trait[] {
  const { local, network } = container
  const annotation = Object.keys(local.annotations ?? {}).find((key) =>
    RUNTIME_ANNOTATION.test(key),
  )
  const privileges = [
    ['PidMode', "the host's PID namespace", local.processes === 'host'],
    ['IpcMode', "the host's IPC namespace", local.ipc === 'host'],
    ['UTSMode', "the host's UTS namespace", local.hasHostName],
    ['CgroupnsMode', "the host's cgroup namespace", local.hasHostCgroups],
    ['MaskedPaths', 'changing the masked paths', local.maskedPaths !== undefined],
    ['ReadonlyPaths', 'changing the read-only paths', local.readonlyPaths !== undefined],
    ['Annotations', `the runtime annotation ${annotation}`, annotation !== undefined],
  ] as const
  const shared = [
    ['NetworkMode', 'host-network', network.type === 'container' ? network.reference : undefined],
    [
      'PidMode',
      'privilege',
      typeof local.processes === 'object' ? local.processes.container : undefined,
    ],
    ['IpcMode', 'privilege', typeof local.ipc === 'object' ? local.ipc.container : undefined],
  ] as const
  return [
    ...privileges.flatMap(([name, subject, isSet]): Trait[] =>
      isSet === true ? [{ type: 'privilege', field: `HostConfig.${name}`, subject }] : [],
    ),
    ...shared.flatMap(([name, type, reference]): Trait[] => {
      if (reference === undefined) return []
      if (!traitsOf(containers, reference, visited).some((trait) => trait.type === type)) return []
      const what = type === 'privilege' ? 'is privileged' : "is on the host's network"
      const subject = `sharing a namespace with container ${reference}, which ${what},`
      return [{ type, field: `HostConfig.${name}`, subject }]
    }),
  ]
}

/** @throws NOT_FOUND */
function traitsOf(
  containers: NodeContainers,
  reference: string,
  visited: readonly string[],
): Trait[] {
  const { id, task, local: state } = containers.find(reference)
  if (state === undefined) {
    // Only the network of a service's task can be shared.
    return taskTraits({
      kind: 'container',
      spec: task.spec,
      isOnHostNetwork: isOnHostNetwork(task),
    })
  }
  if (visited.includes(id)) return []
  const other = { ...state, spec: task.spec }
  return [
    ...taskTraits(settingsOf(other)),
    ...standaloneTraits(containers, other, [...visited, id]),
  ]
}
