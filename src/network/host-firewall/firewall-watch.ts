/**
 * Reports the traffic that the host's firewall blocks, for as long as it does. The rules are read
 * again whenever another program changes them.
 */
import { readFile } from 'node:fs/promises'
import { hasErrno } from '../../base/json-file.ts'
import type { Native } from '../../host/addon.ts'
import type { Limitation, LimitationReporter } from '../../store/tables/node-limitations.ts'
import { NetlinkSocket } from '../netlink/socket.ts'
import type { KernelEvent } from '../repair/kernel-events.ts'
import type { KernelRepairs, RepairWatch } from '../repair/kernel-repairs.ts'
import { removeDockerException, syncDockerException } from './docker-exception.ts'
import { HostRules } from './host-rules.ts'
import type { ContainerBridge, Port } from './host-rules.ts'

/** The traffic that a component depends on. */
export interface FirewallNeeds {
  bridges(): readonly ContainerBridge[]
  /** The published ports whose packets pass the input hook. */
  ports?(): readonly Port[]
}

interface FirewallComponents {
  readonly native: Native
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
  /** Whether there were bridges at that time. Without any, Docker's chain is left alone. */
  #hadBridges = false
  #reportedCount = 0

  constructor(components: FirewallComponents) {
    this.#components = components
  }

  /** Starts checking `needs`. If they were added before, this announces that they have changed. */
  async add(needs: FirewallNeeds): Promise<void> {
    this.#needs.add(needs)
    this.#started ??= this.#components.repairs.watch(
      { subject: "Skein's rules in iptables' FORWARD chain", repair: () => this.#check() },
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
    if (this.#rules?.isEmpty !== true || !this.#hadBridges) this.#watch?.request()
  }

  /** Removes our rules from Docker's chain, unless a bridge needs them. @throws SwarmError */
  async cleanUp(): Promise<void> {
    if (this.#bridges().length === 0 && (await mayHaveIptables(await this.#read())))
      await removeDockerException()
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
    const hasBridges = this.#bridges().length > 0
    if (!this.#isStale && hasBridges === this.#hadBridges) {
      if (this.#rules !== undefined) this.#report(this.#rules)
      return false
    }
    this.#isStale = false
    this.#hadBridges = hasBridges
    try {
      return await this.#readAndSync(hasBridges)
    } catch (error) {
      this.#isStale = true
      throw error
    }
  }

  async #readAndSync(hasBridges: boolean): Promise<boolean> {
    let rules = await this.#read()
    try {
      const mayHaveDocker = hasBridges && (rules.hasDocker || (await hasLegacyFilter()))
      const hasChanged = mayHaveDocker && (await syncDockerException())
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
      ...rules
        .blockedContainers(this.#bridges())
        .map((blockage) => ({ ...blockage, affects: ['tasks'] as const })),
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

async function mayHaveIptables(rules: HostRules): Promise<boolean> {
  return !rules.isEmpty || (await hasLegacyFilter())
}

/** Whether `iptables-legacy` has a filter table. */
export async function hasLegacyFilter(proc = '/proc'): Promise<boolean> {
  try {
    return (await readFile(`${proc}/net/ip_tables_names`, 'utf8')).split('\n').includes('filter')
  } catch (error) {
    if (hasErrno(error, 'ENOENT', 'EACCES')) return false
    throw error
  }
}
