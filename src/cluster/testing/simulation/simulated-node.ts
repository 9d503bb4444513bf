/** A machine that runs the real `Swarm` on a simulated network, CPU and disk. */
import { defined } from '../../../base/assert.ts'
import type { Logger } from '../../../base/log.ts'
import type { Random } from '../../../base/random.ts'
import { simulatedHost } from '../../../mesh/testing/simulation/simulated-host.ts'
import type { HostObserver } from '../../../mesh/testing/simulation/simulated-host.ts'
import type { SimulatedNetwork } from '../../../mesh/testing/simulation/simulated-network.ts'
import { SimulatedProcess } from '../../../mesh/testing/simulation/simulated-process.ts'
import type { CpuCosts } from '../../../mesh/testing/simulation/simulated-process.ts'
import { nodeDraft } from '../../../store/testing/fixtures.ts'
import type { SwarmMember } from '../../member.ts'
import { Swarm } from '../../swarm.ts'
import { SimulatedAgent } from './simulated-agent.ts'
import type { SimulatedDisk } from './simulated-disks.ts'

const REQUEST = { listenAddress: '', advertiseAddress: '', availability: 'active' } as const

interface NodeObserver extends HostObserver {
  /** Called each time the node starts as a member, before it connects. */
  onMember(member: SwarmMember): void
}

interface NodeComponents {
  readonly network: SimulatedNetwork
  readonly disk: SimulatedDisk
  readonly random: Random
  readonly log: Logger
  readonly observer: NodeObserver
}

interface NodeOptions {
  readonly name: string
  readonly ip: string
  readonly costs: CpuCosts
}

export class SimulatedNode {
  readonly name: string
  readonly ip: string
  /** Empty until the node is a member. */
  id = ''
  readonly #components: NodeComponents
  readonly #costs: CpuCosts
  #process: SimulatedProcess | undefined
  #swarm: Swarm<SimulatedAgent> | undefined

  constructor(components: NodeComponents, { name, ip, costs }: NodeOptions) {
    this.#components = components
    this.name = name
    this.ip = ip
    this.#costs = costs
  }

  get swarm(): Swarm<SimulatedAgent> {
    return defined(this.#swarm, `running node ${this.name}`)
  }

  /** Undefined unless the node is running as a member. */
  get member(): SwarmMember | undefined {
    return this.#swarm?.member
  }

  /** Starts the daemon, which resumes the membership on its disk if there is one. */
  async boot(): Promise<void> {
    const { network, disk } = this.#components
    this.#process = new SimulatedProcess(network.simulation, this.#costs)
    await disk.mount(this.#process)
    const addresses = { listenAddress: `${this.ip}:2377`, advertiseAddress: '' }
    const options = { ...addresses, dataDirectory: disk.directory }
    this.#swarm = await new Swarm(this.#swarmComponents(this.#process), options).resume()
    const { failure } = this.#swarm.status()
    if (failure !== undefined) throw failure
  }

  /** Stops the node at once, without a word to its peers. */
  cutPower(): void {
    this.#process?.kill()
    this.#swarm = undefined
  }

  async init(): Promise<void> {
    await this.boot()
    const pool = { addressPools: ['10.128.0.0/13'], subnetSize: 24 }
    await this.swarm.init({ ...REQUEST, ...pool, forceNewCluster: false })
  }

  async join(manager: SimulatedNode, role: 'manager' | 'worker'): Promise<void> {
    await this.boot()
    const tokens = await manager.swarm.management.joinTokens()
    await this.swarm.join({ ...REQUEST, remoteAddresses: [manager.ip], token: tokens[role] })
  }

  #swarmComponents(
    process: SimulatedProcess,
  ): ConstructorParameters<typeof Swarm<SimulatedAgent>>[0] {
    const { network, disk, random, log, observer } = this.#components
    const description = { ...nodeDraft('').description, hostname: this.name }
    const basics = { clock: process, random, log }
    return {
      ...basics,
      startHost: simulatedHost({ network, ip: this.ip, process, observer }),
      raftStores: disk.raftStores,
      describe: () => description,
      attach: async (member) => {
        this.id = member.nodeId
        observer.onMember(member)
        return new SimulatedAgent(basics, member)
      },
      abandonTasks: async () => {},
      isHostStopping: async () => true,
      assertSpace: async () => {},
    }
  }
}
