/** Real meshes on a simulated network, for tests that need many nodes or exact timing. */
import { silentLogger } from '../../../base/log.ts'
import { seededRandom, type Random } from '../../../base/random.ts'
import { createMesh, type MeshHost, type MeshOptions } from '../../mesh.ts'
import { simulatedHost } from './simulated-host.ts'
import { SimulatedNetwork, type Endpoint } from './simulated-network.ts'
import { SERVER_CPU, SimulatedProcess, type CpuCosts } from './simulated-process.ts'
import { Simulation } from './simulation.ts'
import { LATEST_FORMAT } from '../../../store/format.ts'

const LATENCY_MS = 0.5

export interface SimulatedMesh extends Endpoint {
  readonly mesh: MeshHost
}

/** Returns the IP address of a simulated machine, counting from 0. */
export function machineIp(number: number): string {
  return `10.0.${Math.floor(number / 250)}.${1 + (number % 250)}`
}

export class SimulatedMeshes {
  readonly simulation = new Simulation()
  readonly network: SimulatedNetwork
  /** The number of handshakes so far, counted at both ends. */
  handshakeEnds = 0
  readonly #random: Random
  #count = 0

  constructor(seed: number) {
    this.#random = seededRandom(seed)
    this.network = new SimulatedNetwork(this.simulation, this.#random, LATENCY_MS)
  }

  /** Starts a mesh without members on a new machine. */
  async add(
    options: Partial<MeshOptions> = {},
    costs: CpuCosts = SERVER_CPU,
  ): Promise<SimulatedMesh> {
    const ip = machineIp(this.#count)
    this.#count += 1
    const random = this.#random
    const process = new SimulatedProcess(this.simulation, costs)
    const observer = { onHandshake: () => void (this.handshakeEnds += 1), onConnection: () => {} }
    const startHost = simulatedHost({ network: this.network, ip, process, observer })
    const mesh = await createMesh(
      { clock: process, random, log: silentLogger, startHost },
      {
        privateKeySeed: random.bytes(32),
        listenAddresses: [`/ip4/${ip}/tcp/2377`],
        format: LATEST_FORMAT,
        ...options,
      },
    )
    return { ip, process, mesh }
  }
}
