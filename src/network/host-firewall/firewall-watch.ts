/**
 * Reports the traffic that the host's firewall blocks, for as long as it does. The rules are read
 * again whenever another program changes them. Those of `iptables-legacy` change without an event,
 * so they are polled.
 */
import type { Clock } from '../../base/clock.ts'
import type { Native } from '../../host/addon.ts'
import type { Limitation, LimitationReporter } from '../../store/tables/node-limitations.ts'
import { NetlinkSocket } from '../netlink/socket.ts'
import type { KernelEvent } from '../repair/kernel-events.ts'
import type { KernelRepairs, RepairWatch } from '../repair/kernel-repairs.ts'
import { removeDockerException, syncDockerException } from './docker-exception.ts'
import { HostRules, type ContainerBridge, type Port } from './host-rules.ts'

const LEGACY_POLL_MS = 15_000

/** The traffic that a component depends on. */
export interface FirewallNeeds {
  bridges(): readonly ContainerBridge[]
  /** The published ports whose packets pass the input hook. */
  ports?(): readonly Port[]
}

interface FirewallComponents {
  readonly native: Native
  readonly clock: Clock
  readonly repairs: KernelRepairs
  readonly limitations?: LimitationReporter | undefined
}

export class FirewallWatch {
  readonly #components: FirewallComponents
  readonly #needs = new Set<FirewallNeeds>()
  #started: Promise<RepairWatch> | undefined
  #watch: RepairWatch | undefined
  #rules: HostRules | undefined
  /** Whether the rules must be read again. */
  #isStale = true
  /** The monotonic time at which they were read. */
  #readAtMs = 0
  /** The names of the bridges at that time. Until there is one, Docker's chain is left alone. */
  #bridgeNames = ''
  #reportedCount = 0

  constructor(components: FirewallComponents) {
    this.#components = components
  }

  /** Starts checking `needs`. If they were added before, this announces that they have changed. */
  async add(needs: FirewallNeeds): Promise<void> {
    this.#needs.add(needs)
    this.#started ??= this.#components.repairs.watch(
      {
        subject: "Skein's rules in iptables' FORWARD chain",
        repair: () => this.#check(),
        pollMs: () => (this.#rules?.hasLegacy === true ? LEGACY_POLL_MS : undefined),
      },
      { sockets: {}, isAffectedBy: (event) => this.#onEvent(event) },
    )
    this.#watch = await this.#started
    this.#watch.request()
  }

  delete(needs: FirewallNeeds): void {
    this.#needs.delete(needs)
    this.onNeedsChanged()
  }

  onNeedsChanged(): void {
    if (this.#rules?.isEmpty !== true || this.#bridgeNames === '') this.#watch?.request()
  }

  /** Removes our rules from Docker's chain, unless a bridge needs them. @throws SwarmError */
  async cleanUp({ hasNftables }: { readonly hasNftables: boolean }): Promise<void> {
    if (this.#bridges().length > 0) return
    const rules = hasNftables ? await this.#read() : this.#rules
    if (rules?.isEmpty === false) await removeDockerException()
  }

  #onEvent(event: KernelEvent): boolean {
    // With iptables-legacy, Docker's bridge is the only sign that Docker has started.
    const isRelevant =
      event.type === 'table'
        ? !event.isElement && !event.name.startsWith('skein_')
        : event.type === 'device' && event.name === 'docker0'
    this.#isStale ||= isRelevant
    return isRelevant
  }

  /** Returns whether rules had to be changed. */
  async #check(): Promise<boolean> {
    const names = this.#bridges().map(({ name }) => name)
    const nowMs = this.#components.clock.monotonicMs()
    const isDue = this.#rules?.hasLegacy === true && nowMs - this.#readAtMs >= LEGACY_POLL_MS
    if (!this.#isStale && !isDue && names.join() === this.#bridgeNames) {
      if (this.#rules !== undefined) this.#report(this.#rules)
      return false
    }
    this.#isStale = false
    this.#readAtMs = nowMs
    this.#bridgeNames = names.join()
    try {
      return await this.#readAndSync(names)
    } catch (error) {
      this.#isStale = true
      throw error
    }
  }

  async #readAndSync(bridges: readonly string[]): Promise<boolean> {
    let rules = await this.#read()
    try {
      const hasChanged =
        bridges.length > 0 && rules.hasDocker && (await syncDockerException(bridges))
      if (hasChanged) rules = await this.#read()
      return hasChanged
    } finally {
      this.#rules = rules
      this.#report(rules)
    }
  }

  async #read(): Promise<HostRules> {
    await using socket = await NetlinkSocket.open(this.#components.native, {
      protocol: 'netfilter',
    })
    return await HostRules.read({ socket })
  }

  #bridges(): ContainerBridge[] {
    return [...this.#needs].flatMap((needs) => needs.bridges())
  }

  #report(rules: HostRules): void {
    const ports = rules.isEmpty ? [] : [...this.#needs].flatMap((needs) => needs.ports?.() ?? [])
    const found: Limitation[] = [
      ...rules.blockedContainers(this.#bridges()).map(({ affectsTasks, ...blockage }) => ({
        ...blockage,
        affects: affectsTasks ? (['tasks'] as const) : [],
      })),
      ...rules
        .blockedPorts(ports, 'client')
        .map((blockage) => ({ ...blockage, affects: ['published-ports'] as const })),
    ]
    for (let index = 0; index < Math.max(found.length, this.#reportedCount); index += 1) {
      this.#components.limitations?.set(`firewall ${index}`, found[index])
    }
    this.#reportedCount = found.length
  }
}
