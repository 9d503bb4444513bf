/**
 * Adds latency and packet loss between test hosts. It replaces their veth pairs with TAP devices
 * whose frames pass through this process. The hosts' kernels retransmit any lost data.
 */
import { loadNative, type Native, type NativeSocket } from '../../src/host/addon.ts'
import type { TestHosts } from './hosts.ts'

/** How the network treats each frame. */
interface LinkConditions {
  /** One-way delay. */
  readonly delayMs: number
  /** Fraction of frames that are dropped. */
  readonly loss: number
}

/**
 * Each frame is preceded by its length and by a kernel header, which is forwarded with the frame.
 */
const LENGTH_BYTES = 4
const HEADER_BYTES = 10
const MAC_BYTES = 6

/** A software switch that connects the hosts in place of the bridge. */
export class SlowNetwork implements Disposable {
  readonly #native: Native
  /** Changes apply to subsequent frames. */
  conditions: LinkConditions
  readonly #devices = new Set<NativeSocket>()
  /** Maps each MAC address to the device that it was learned on, as a switch does. */
  readonly #macTable = new Map<string, NativeSocket>()

  private constructor(native: Native, conditions: LinkConditions) {
    this.#native = native
    this.conditions = conditions
  }

  /** Moves the hosts onto a slow network. They keep their IPv4 addresses. */
  static async create(hosts: TestHosts, conditions: LinkConditions): Promise<SlowNetwork> {
    const load = loadNative()
    if (load.type === 'absent') throw new Error(`slow network: ${load.reason}`)
    const network = new SlowNetwork(load.native, conditions)
    for (const [index, name] of hosts.names.entries()) {
      hosts.run(index, 'ip', 'link', 'del', 'eth0')
      await network.#addDevice(`/run/netns/${name}`)
      hosts.run(index, 'ip', 'addr', 'add', `${hosts.addresses[index]}/24`, 'dev', 'eth0')
      hosts.run(index, 'ip', 'link', 'set', 'eth0', 'up')
    }
    return network
  }

  async #addDevice(netns: string): Promise<void> {
    const device = await this.#native.openTap(netns, 'eth0')
    this.#devices.add(device)
    this.#native.receive(device, (bytes) => {
      const frames = Buffer.from(bytes)
      for (let position = 0; position < frames.length;) {
        const end = position + LENGTH_BYTES + frames.readUInt32BE(position)
        this.#forward(device, frames.subarray(position + LENGTH_BYTES, end))
        position = end
      }
    })
  }

  #forward(from: NativeSocket, frame: Buffer): void {
    const [to, sender] = [0, MAC_BYTES].map((offset) => {
      return frame.toString('hex', HEADER_BYTES + offset, HEADER_BYTES + offset + MAC_BYTES)
    })
    this.#macTable.set(sender ?? '', from)
    const learned = this.#macTable.get(to ?? '')
    for (const device of learned === undefined ? this.#devices : [learned]) {
      if (device === from || Math.random() < this.conditions.loss) continue
      setTimeout(() => this.#deliver(device, frame), this.conditions.delayMs)
    }
  }

  #deliver(device: NativeSocket, frame: Buffer): void {
    if (this.#devices.has(device)) this.#native.send(device, frame)
  }

  [Symbol.dispose](): void {
    for (const device of this.#devices) this.#native.close(device)
    this.#devices.clear()
  }
}
