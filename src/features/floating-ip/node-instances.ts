/** Runs one keepalived for each address in this node's label, and reports those that cannot run. */
import { networkInterfaces } from 'node:os'
import type { ClockAndLog } from '../../base/components.ts'
import { deadline, rejectOnAbort } from '../../base/deadline.ts'
import { blockContains, formatIpBlock, ipBlock } from '../../base/ip-block.ts'
import type { FeatureNode } from '../../daemon/feature.ts'
import { isSwarmError } from '../../base/errors.ts'
import { provideProgram } from '../../host/carried/provide.ts'
import { findTool } from '../../host/find-tool.ts'
import { readConfiguredAddresses, startedAddresses } from '../../host/floating-addresses.ts'
import {
  fixedInterfaces,
  globalAddresses,
  namedBridgeAddresses,
  type Interfaces,
} from '../../host/host-addresses.ts'
import { maybeWatchExit } from '../../host/process-exit.ts'
import { isAlive } from '../../host/process-identity.ts'
import { installAdviceFor } from '../../host/requirements/installed.ts'
import { PROGRAMS } from '../../host/requirements/programs.ts'
import { isHostStopping } from '../../setup/system/host-stopping.ts'
import type { LoopContext } from '../../store/loops/loop.ts'
import { floatingAddressesOf, type FloatingAddress } from '../../store/specs/floating-label.ts'
import type { LimitationReporter } from '../../store/tables/node-limitations.ts'
import type { StoreView } from '../../store/view.ts'
import type { Preference } from './configuration.ts'
import { reportFailures, type Failure } from './failures.ts'
import { Keepalived, stopAll } from './keepalived.ts'
import type { AddressState } from './methods.ts'

const TOPIC = 'floating addresses'

/** The interval between renewals of the leases, and the shortest time between two starts. */
const INTERVAL_MS = 5_000
const SERVICES_POLL_MS = 100

const EXITED: Failure = {
  message: 'keepalived exited right after it started',
  advice: "read keepalived's messages in the node's journal, and run there: skein doctor",
}

interface Components extends ClockAndLog, LoopContext {
  readonly store: StoreView
  readonly limitations: LimitationReporter
  readonly swarm: Pick<FeatureNode['swarm'], 'attachment' | 'status'>
  readonly isYielding: (address: string) => boolean
}

interface Options {
  readonly nodeId: string
  readonly dataDirectory: string
}

interface Instance {
  failure?: Failure | undefined
  /** The monotonic time at which this daemon last started keepalived. */
  startedMs: number
  exitWatch?: Disposable | undefined
}

export class NodeInstances {
  readonly #components: Components
  readonly #options: Options
  readonly #instances = new Map<string, Instance>()

  constructor(components: Components, options: Options) {
    this.#components = components
    this.#options = options
  }

  states(): AddressState[] {
    const assigned = Object.values(networkInterfaces()).flat()
    const started = startedAddresses(this.#options.dataDirectory)
    return [...this.#instances].map(([address, { failure }]) => ({
      address,
      isHeld: started.includes(address) && assigned.some((entry) => entry?.address === address),
      error: failure?.message,
    }))
  }

  async pass(): Promise<number> {
    const { store, swarm, limitations } = this.#components
    const node = store.get('nodes', this.#options.nodeId)
    if (node === undefined) return Infinity
    const wanted = floatingAddressesOf(node)
    await this.#renewAll()
    for (const address of [
      ...startedAddresses(this.#options.dataDirectory),
      ...this.#instances.keys(),
    ]) {
      if (wanted.some((entry) => entry.address === address)) continue
      unwatch(this.#instances.get(address))
      this.#instances.delete(address)
      await this.#keepalived(address).stop()
    }
    if (swarm.attachment === undefined) return SERVICES_POLL_MS
    for (const entry of wanted) {
      const instance = this.#instances.get(entry.address) ?? { startedMs: -Infinity }
      instance.failure = await this.#reconcile(entry, instance)
      this.#instances.set(entry.address, instance)
    }
    const failures = [...this.#instances].flatMap(([address, { failure }]) =>
      failure
        ? { ...failure, message: `cannot hold floating address ${address}: ${failure.message}` }
        : [],
    )
    reportFailures(limitations, TOPIC, failures)
    return wanted.length > 0 ? INTERVAL_MS : Infinity
  }

  /** Leaves keepalived running for the next daemon, unless the tasks are about to stop as well. */
  async stop(): Promise<void> {
    for (const instance of this.#instances.values()) unwatch(instance)
    this.#components.limitations.set(TOPIC, undefined)
    if (await isHostStopping()) await stopAll(this.#components.clock, this.#options.dataDirectory)
    else await this.#renewAll()
  }

  async #reconcile(entry: FloatingAddress, instance: Instance): Promise<Failure | undefined> {
    const { clock, log } = this.#components
    const { address } = entry
    const keepalived = this.#keepalived(address)
    const devices = devicesIn(entry)
    const isRecent = clock.monotonicMs() - instance.startedMs < INTERVAL_MS
    const supervisor = await keepalived.supervisor()
    const hasExited = supervisor !== undefined && !isAlive(supervisor)
    // The failure stays until a keepalived has lasted, so that its report does not flap.
    const earlierExit = instance.failure === EXITED ? EXITED : undefined
    if (supervisor !== undefined && !hasExited && (await keepalived.usesOneOf(devices))) {
      instance.exitWatch ??= await this.#watch(keepalived)
      return isRecent ? earlierExit : undefined
    }
    unwatch(instance)
    if (hasExited && earlierExit === undefined) log.warn({ address }, 'keepalived has exited')
    await keepalived.stop()
    const [device] = devices
    if (device === undefined) return noDevice(entry)
    if (isRecent && (hasExited || earlierExit !== undefined)) return EXITED
    const obstacle = await findObstacle(address, keepalived)
    if (obstacle !== undefined) return obstacle
    await this.#start(address, device, instance)
    return earlierExit
  }

  async #start(address: string, device: string, instance: Instance): Promise<void> {
    const { clock, log } = this.#components
    const keepalived = this.#keepalived(address)
    await this.#untilServing()
    await keepalived.start(device, this.#preference(address))
    instance.startedMs = clock.monotonicMs()
    instance.exitWatch = await this.#watch(keepalived)
    // This notices an early exit that could not be watched.
    if (instance.exitWatch === undefined) this.#components.requestPass(INTERVAL_MS / 2)
    if (instance.failure !== EXITED) log.info({ device }, 'started keepalived')
  }

  async #watch(keepalived: Keepalived): Promise<Disposable | undefined> {
    const supervisor = await keepalived.supervisor()
    return supervisor && maybeWatchExit(supervisor, () => this.#components.requestPass())
  }

  /** @throws TIMED_OUT, so that the leases of other addresses are renewed in the meantime */
  async #untilServing(): Promise<void> {
    const { clock, swarm, signal } = this.#components
    using limit = deadline(clock, INTERVAL_MS, 'opening the published ports', signal)
    await rejectOnAbort(
      limit.signal,
      Promise.resolve(swarm.attachment?.settleNetwork(limit.signal)),
    )
  }

  async #renewAll(): Promise<void> {
    for (const address of startedAddresses(this.#options.dataDirectory))
      await this.#keepalived(address).renew(this.#preference(address))
  }

  #preference(address: string): Preference {
    if (this.#components.isYielding(address)) return 'yielding'
    const node = this.#components.store.get('nodes', this.#options.nodeId)
    // A failed member, such as one with a full disk, no longer learns where the replicas are.
    const hasFailed = this.#components.swarm.status().failure !== undefined
    return hasFailed || node?.spec.Availability === 'drain' ? 'reluctant' : 'normal'
  }

  #keepalived(address: string): Keepalived {
    return new Keepalived(this.#components.clock, { ...this.#options, address })
  }
}

function unwatch(instance: Instance | undefined): void {
  if (instance === undefined) return
  instance.exitWatch?.[Symbol.dispose]()
  instance.exitWatch = undefined
}

/**
 * Returns the connected devices that have an address of their own in the subnet. Wi-Fi delays and
 * drops multicast packets, so it is used only while there is no wired device.
 */
export function devicesIn(
  { subnet }: FloatingAddress,
  interfaces: Interfaces = fixedInterfaces(),
): string[] {
  const own = [...globalAddresses(interfaces), ...namedBridgeAddresses(interfaces)]
  // An address with a label is listed under a name such as `eth0:1`.
  const all = own
    .filter(({ address }) => blockContains(subnet, ipBlock(address)))
    .map(({ name }) => name.replace(/:.*/, ''))
  const wired = all.filter((name) => !name.startsWith('wl'))
  return wired.length > 0 ? wired : all
}

function noDevice({ subnet }: FloatingAddress): Failure {
  return {
    message: `no connected interface has an address in ${formatIpBlock(subnet)}`,
    advice: "check the node's link and address, or correct its label",
  }
}

async function findObstacle(address: string, keepalived: Keepalived): Promise<Failure | undefined> {
  if (process.geteuid?.() !== 0)
    return { message: 'the daemon is not running as root', advice: 'run the daemon as root' }
  try {
    await provideProgram(PROGRAMS.keepalived)
  } catch (error) {
    if (!isSwarmError(error, 'FAILED_PRECONDITION')) throw error
    return { message: error.message, advice: 'correct that on the node, which keeps trying' }
  }
  if (findTool('keepalived') === undefined) {
    const advice = `on the node, ${installAdviceFor(PROGRAMS.keepalived)}`
    return { message: 'keepalived is not installed', advice }
  }
  const advice = 'remove the address there, or choose another one'
  if (readConfiguredAddresses().includes(address))
    return { message: "the host's own keepalived is configured with it", advice }
  const [other] = await keepalived.assignments()
  return other && { message: `another program has assigned it to ${other.device}`, advice }
}
