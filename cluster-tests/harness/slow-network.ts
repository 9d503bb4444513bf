/**
 * A network that is late and loses packets, between the hosts of a test: their cables are replaced
 * by devices whose frames pass through this process. What is lost here their kernels send again.
 */
import { loadNative } from '../../src/host/addon.ts'
import type { Native, NativeSocket } from '../../src/host/addon.ts'
import type { TestHosts } from './hosts.ts'

/** How the network treats each frame. */
interface Weather {
  /** One way. */
  readonly delayMs: number
  /** Part of the frames that never arrive. */
  readonly loss: number
}

/** Before each frame: its length, and the kernel's notes on it, which go with the frame. */
const LENGTH_BYTES = 4
const NOTES_BYTES = 10
const MAC_BYTES = 6

/** What joins the hosts instead of a bridge. */
export class SlowNetwork implements Disposable {
  readonly #native: Native
  /** From now on. */
  weather: Weather
  readonly #devices = new Set<NativeSocket>()
  /** Behind which device each address is, as with any switch. */
  readonly #places = new Map<string, NativeSocket>()

  private constructor(native: Native, weather: Weather) {
    this.#native = native
    this.weather = weather
  }

  /** Hosts keep their IPv4 addresses. */
  static async under(hosts: TestHosts, weather: Weather): Promise<SlowNetwork> {
    const load = loadNative()
    if (load.type === 'absent') throw new Error(`slow network: ${load.reason}`)
    const network = new SlowNetwork(load.native, weather)
    for (const [index, name] of hosts.names.entries()) {
      hosts.run(index, 'ip', 'link', 'del', 'eth0')
      await network.#plug(`/run/netns/${name}`)
      hosts.run(index, 'ip', 'addr', 'add', `${hosts.addresses[index]}/24`, 'dev', 'eth0')
      hosts.run(index, 'ip', 'link', 'set', 'eth0', 'up')
    }
    return network
  }

  async #plug(netns: string): Promise<void> {
    const device = await this.#native.openTap(netns, 'eth0')
    this.#devices.add(device)
    this.#native.receive(device, (bytes) => {
      const all = Buffer.from(bytes)
      for (let at = 0; at < all.length;) {
        const end = at + LENGTH_BYTES + all.readUInt32BE(at)
        this.#carry(device, all.subarray(at + LENGTH_BYTES, end))
        at = end
      }
    })
  }

  #carry(from: NativeSocket, frame: Buffer): void {
    const [to, sender] = [0, MAC_BYTES].map((offset) => {
      return frame.toString('hex', NOTES_BYTES + offset, NOTES_BYTES + offset + MAC_BYTES)
    })
    this.#places.set(sender ?? '', from)
    const place = this.#places.get(to ?? '')
    for (const device of place === undefined ? this.#devices : [place]) {
      if (device === from || Math.random() < this.weather.loss) continue
      setTimeout(() => this.#arrive(device, frame), this.weather.delayMs)
    }
  }

  #arrive(device: NativeSocket, frame: Buffer): void {
    if (this.#devices.has(device)) this.#native.send(device, frame)
  }

  [Symbol.dispose](): void {
    for (const device of this.#devices) this.#native.close(device)
    this.#devices.clear()
  }
}
