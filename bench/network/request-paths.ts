/**
 * The paths that a request can take: directly to a backend, or through one of the balancers. A
 * kernel driver is installed only while it is being measured, so that its hooks do not slow down
 * the other paths.
 */
import { systemClock } from '../../src/base/clock.ts'
import { silentLogger } from '../../src/base/log.ts'
import { IpvsBalancer } from '../../src/network/ipvs/ipvs-balancer.ts'
import { NftMarks } from '../../src/network/ipvs/nft-marks.ts'
import type { PacketMarks } from '../../src/network/ipvs/packet-marks.ts'
import { NftablesBalancer } from '../../src/network/nftables/balancer.ts'
import type { VirtualServer } from '../../src/network/interfaces.ts'
import { NODE_ADDRESS } from '../../src/network/testing/kernel-topology.ts'
import { IptablesMarks } from '../../cluster-tests/ipvs/iptables-marks.ts'
import { readCpuMs } from './other-load.ts'
import { Proxy, TARGET_PORT, publishedPort, type Testbed } from './testbed.ts'

export type PathName = 'direct' | 'ipvs' | 'nftables' | 'userspace'

/** A path that stays open while it is being measured. */
interface RequestPath {
  readonly url: string
  /** Returns the balancer's CPU time so far. Only defined if the balancer is a process. */
  readonly cpuMs?: () => number
  readonly close: () => Promise<void>
}

/**
 * The paths that each kernel supports. User Mode Linux has IPVS but no nftables for IP, and the
 * host has nftables but no IPVS.
 */
export const PATHS = {
  host: ['direct', 'nftables', 'userspace'],
  uml: ['direct', 'ipvs', 'userspace'],
  qemu: ['direct', 'ipvs', 'nftables', 'userspace'],
} as const satisfies Record<string, readonly PathName[]>

export type Kernel = keyof typeof PATHS

const KERNEL_PORT = 7_000
const PROXY_PORT = 7_001
const TABLE = 'skein_bench_lb'
const CONNECTIONS_MAX = 16_384

export class RequestPaths {
  readonly #testbed: Testbed
  readonly #kernel: Kernel
  readonly #proxy: Proxy

  private constructor(testbed: Testbed, kernel: Kernel, proxy: Proxy) {
    this.#testbed = testbed
    this.#kernel = kernel
    this.#proxy = proxy
  }

  /** Starts the proxy, which keeps running throughout because it costs nothing while idle. */
  static async open(testbed: Testbed, kernel: Kernel): Promise<RequestPaths> {
    const servers = [publishedPort(PROXY_PORT)]
    const proxy = await Proxy.start(testbed.topology, { servers, connectionsMax: CONNECTIONS_MAX })
    return new RequestPaths(testbed, kernel, proxy)
  }

  async openPath(name: PathName): Promise<RequestPath> {
    const noop = (): Promise<void> => Promise.resolve()
    switch (name) {
      case 'direct':
        return { url: `http://10.32.0.2:${TARGET_PORT}/`, close: noop }
      case 'userspace':
        return {
          url: `http://${NODE_ADDRESS}:${PROXY_PORT}/`,
          cpuMs: () => readCpuMs(this.#proxy.process.pid ?? NaN),
          close: noop,
        }
      case 'nftables':
        return this.#install(await this.#nftables())
      case 'ipvs':
        return this.#install(await this.#ipvs())
      default:
        return name satisfies never
    }
  }

  close(): Promise<void> {
    return this.#proxy.stop()
  }

  async #install(balancer: NftablesBalancer | IpvsBalancer): Promise<RequestPath> {
    const desired: readonly VirtualServer[] = [publishedPort(KERNEL_PORT)]
    const failures = await balancer.apply(desired)
    if (failures.length > 0) throw new Error(JSON.stringify(failures))
    const close = async (): Promise<void> => {
      await balancer.remove()
      await balancer.close()
    }
    return { url: `http://${NODE_ADDRESS}:${KERNEL_PORT}/`, close }
  }

  #nftables(): Promise<NftablesBalancer> {
    const { native, topology } = this.#testbed
    const components = { native, clock: systemClock, log: silentLogger }
    return NftablesBalancer.open(components, { table: TABLE, netns: topology.netns })
  }

  async #ipvs(): Promise<IpvsBalancer> {
    const { native, topology } = this.#testbed
    const { netns } = topology
    const marks: PacketMarks =
      this.#kernel === 'uml'
        ? new IptablesMarks(netns)
        : await NftMarks.open(native, { table: TABLE, netns })
    return IpvsBalancer.open({ native, clock: systemClock, log: silentLogger, marks }, { netns })
  }
}
