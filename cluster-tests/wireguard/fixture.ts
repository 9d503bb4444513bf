/**
 * Runs data planes with WireGuard in a guest's namespaces, and drives each one as a daemon would.
 */
import assert from 'node:assert/strict'
import { defined } from '../../src/base/assert.ts'
import { systemClock } from '../../src/base/clock.ts'
import { kernelNames } from '../../src/host/kernel-names.ts'
import { silentLogger } from '../../src/base/log.ts'
import { SerialQueue } from '../../src/base/serial-queue.ts'
import type { Native } from '../../src/host/addon.ts'
import { Overlay, type OverlayNode } from '../../src/network/plane/testing/overlay.ts'
import { openEchoSocket } from '../../src/network/paths/echo-socket.ts'
import { WireguardPaths } from '../../src/network/wireguard/wireguard-paths.ts'
import { freshNamespace, sh, shInNamespace } from '../ipvs/case.ts'

/** Two nodes on a switch. */
export class WireguardFixture {
  readonly overlay: Overlay
  /** Namespace of the switch. */
  readonly wire: string
  readonly #native: Native
  readonly #paths = new Map<string, WireguardPaths>()
  readonly #applyQueue = new SerialQueue()

  private constructor(native: Native, overlay: Overlay, wire: string) {
    this.#native = native
    this.overlay = overlay
    this.wire = wire
  }

  static async create(native: Native): Promise<WireguardFixture> {
    // A guest has no udev to create the device file.
    sh('modprobe tun')
    const netns = freshNamespace()
    const addNetns = (): Promise<string> => Promise.resolve(freshNamespace())
    const run = (command: string): string => shInNamespace(netns, command)
    return new WireguardFixture(
      native,
      await Overlay.create({ native, netns, addNetns, run }, 2),
      netns,
    )
  }

  /** Starts a node like a fresh daemon that has no keys yet. */
  async start(node: OverlayNode): Promise<void> {
    await this.#applyQueue.settled()
    this.#paths.get(node.id)?.close()
    const { id, netns } = node
    const paths = new WireguardPaths({
      clock: systemClock,
      log: silentLogger,
      links: { linkTo: () => 'direct', meteredMs: () => 0, onChange: () => () => {} },
      defersLink: () => false,
      openEcho: (address, onAnswer) => openEchoSocket(this.#native, { address, netns }, onAnswer),
      exchangeKeys: (to, key) =>
        Promise.resolve(this.#paths.get(to)?.handleKeyExchange(id, key) ?? ''),
      changed: () => void this.apply(node),
    })
    this.#paths.set(id, paths)
    node.plane.forget()
    assert.deepEqual(await this.apply(node), [])
  }

  /** Applies the store's desired state and returns any errors. */
  apply(node: OverlayNode): Promise<readonly string[]> {
    return this.#applyQueue.run(async () => {
      const paths = defined(this.#paths.get(node.id), 'a node that was started')
      const desired = { ...this.overlay.desired(node), wireguard: paths.peers }
      const { problems } = await node.plane.apply(desired)
      await paths.follow(desired, node.plane.tunnels)
      return problems
    })
  }

  /** Waits until both nodes route encrypted traffic through this device. */
  async untilRoutedBy(device: 'inWireguard' | 'encrypted'): Promise<void> {
    for (const { id, netns } of this.overlay.nodes) {
      const command = `ip route show dev ${kernelNames(id)[device]}`
      await this.overlay.runAsync(netns, `until ${command} | grep -q .; do sleep 1; done`)
    }
    await this.#applyQueue.settled()
  }

  /** Starts counting the packets that match at a hook. Returns a function that reads the count. */
  counter(netns: string, where: `${'bridge' | 'inet'} ${string}`, match: string): () => number {
    const [family, hook] = where.split(' ')
    const table = `table ${family} seen_${match.replaceAll(/\W/g, '')}`
    const chain = `chain c { type filter hook ${hook} priority 0; ${match} counter; }`
    shInNamespace(netns, `nft '${table} { ${chain}; }'`)
    return () => Number(/packets (\d+)/.exec(shInNamespace(netns, `nft list ${table}`))?.[1])
  }
}
