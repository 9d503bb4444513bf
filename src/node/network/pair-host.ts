/** Has the keeper vouch for the tasks of this node's pairs, and the kernel count their requests. */
import type { PairHost, PairedTask } from '../../agent/standby/interfaces.ts'
import { isLinkLocal } from '../../host/host-addresses.ts'
import { kernelNames } from '../../host/kernel-names.ts'
import type { Keeper } from '../../host/keeper/keeper.ts'
import type { WitnessedTask } from '../../host/keeper/witness.ts'
import { isWildcard } from '../../mesh/addresses.ts'
import { RequestCounters, type CountedTask } from '../../network/request-counters.ts'
import { freezerStatusPath } from '../../runtime/operations/freezer.ts'
import { findProcess } from '../../runtime/operations/running-process.ts'
import { TaskDirectories, type TaskRecord } from '../../runtime/task-directory.ts'
import type { HostAddresses } from '../../network/network.ts'
import type { MembershipNetwork } from './membership-network.ts'

interface Components {
  readonly keeper: Pick<Keeper, 'setWitness'> | undefined
  readonly addressWatch: HostAddresses
  readonly network: Pick<MembershipNetwork, 'plane' | 'carriesPacketsTo'>
}

interface Options {
  readonly nodeId: string
  readonly dataDirectory: string
  readonly listenHost: string
}

export class NodePairHost implements PairHost {
  readonly #components: Components
  readonly #listenHost: string
  readonly #directories: TaskDirectories
  readonly #counters: RequestCounters | undefined
  /** The tasks that the keeper vouches for, by their pair, ID and PID. */
  #witnessed = new Map<string, WitnessedTask>()

  constructor(components: Components, { nodeId, dataDirectory, listenHost }: Options) {
    const target = components.network.plane?.requestTables.target
    this.#components = components
    this.#listenHost = listenHost
    this.#directories = new TaskDirectories(dataDirectory)
    this.#counters = target && new RequestCounters(target, kernelNames(nodeId))
  }

  async takeRequests(pairIds: readonly string[]): Promise<ReadonlyMap<string, number>> {
    if (this.#components.network.plane === undefined) return new Map()
    return (await this.#counters?.take(pairIds)) ?? new Map()
  }

  async follow(paired: readonly PairedTask[], all: readonly TaskRecord[]): Promise<void> {
    await this.#vouchFor(paired.filter((each) => this.#servesWithoutDaemon(each)))
    const layout = this.#components.network.plane?.effective
    const counted = paired.flatMap((each) => (each.hasData ? countedTask(each, all) : []))
    if (layout !== undefined) await this.#counters?.follow(counted, layout)
  }

  /** The userspace proxy and the packets that travel over the mesh stop with the daemon. */
  #servesWithoutDaemon({ record, heardPartnerId }: PairedTask): boolean {
    const { network } = this.#components
    const { task, status, networking } = record
    if (status.state !== 'running' || status.health === 'unhealthy') return false
    if (task.ports.length + (task.networks ?? []).length === 0) return true
    if (network.plane === undefined || status.ports !== undefined) return false
    const isEncrypted = networking?.isEncrypted === true
    return heardPartnerId === undefined || !network.carriesPacketsTo(heardPartnerId, isEncrypted)
  }

  async #vouchFor(paired: readonly PairedTask[]): Promise<void> {
    const witnessed = new Map<string, WitnessedTask>()
    for (const { pairId, record } of paired) {
      const key = `${pairId} ${record.task.id} ${record.status.container?.pid}`
      const task = this.#witnessed.get(key) ?? (await this.#identify(pairId, record.task.id))
      if (task !== undefined) witnessed.set(key, task)
    }
    this.#witnessed = witnessed
    const { keeper, addressWatch } = this.#components
    const hosts = isWildcard(this.#listenHost) ? addressWatch.read() : [this.#listenHost]
    keeper?.setWitness(
      hosts.filter((host) => !isLinkLocal(host)),
      [...witnessed.values()],
    )
  }

  async #identify(pairId: string, taskId: string): Promise<WitnessedTask | undefined> {
    const process = await findProcess(this.#directories.path(taskId))
    if (process === undefined) return undefined
    return { pairId, process, freezerPath: await freezerStatusPath(process.pid, taskId) }
  }
}

/** Returns nothing for a task that is not on the node's bridge, such as one on the host network. */
function countedTask({ pairId, record }: PairedTask, all: readonly TaskRecord[]): CountedTask[] {
  const address = addressOf(record)
  if (address === undefined) return []
  // A set visits the members that are added while it is being iterated.
  const group = new Set([record])
  for (const member of group) {
    const ids = networkIdsOf(member)
    for (const other of all)
      if (networkIdsOf(other).some((id) => ids.includes(id))) group.add(other)
  }
  const callers = new Set([...group].flatMap((member) => addressOf(member) ?? []))
  callers.delete(address)
  return [{ pairId, address, callers: [...callers].toSorted() }]
}

function addressOf({ networking }: TaskRecord): string | undefined {
  return networking?.cidr.split('/')[0]
}

function networkIdsOf({ task }: TaskRecord): string[] {
  return (task.networks ?? []).map(({ networkId }) => networkId)
}
