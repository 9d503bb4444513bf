/**
 * The desired placement of each frontend, updated incrementally as servers change.
 *
 * Invariant: if several servers claim one frontend, the server with the lowest ID gets it,
 * regardless of arrival order. The other servers report an error. When the winning server is
 * removed, the server with the next lowest ID takes over.
 */
import type { BalancerFailure, ServerChange, VirtualServer } from '../interfaces.ts'
import { applyChange } from '../servers/server-change.ts'
import type { TimeSlices } from '../../base/time-slices.ts'
import { compileServer, frontendFamily, isSameServer } from './placement.ts'
import type { CompiledServer, Placement } from './placement.ts'

/** The desired state of the kernel's table. */
export class DesiredFrontends {
  readonly #slices: TimeSlices
  /** Whether the kernel can rewrite SCTP ports. */
  readonly #hasSctp: () => boolean
  readonly #servers = new Map<string, VirtualServer>()
  /** The compiled form of each server, by ID. */
  readonly #compiled = new Map<string, CompiledServer>()
  /** The IDs of the servers that claim each frontend. More than one is a conflict. */
  readonly #claims = new Map<string, Set<string>>()
  readonly #placements = new Map<string, Placement>()
  /** Maps each IPv6 frontend to its server's ID. */
  readonly #ipv6 = new Map<string, string>()
  /** Error messages by server ID. */
  readonly #problems = new Map<string, readonly string[]>()

  constructor(slices: TimeSlices, { hasSctp }: { readonly hasSctp: () => boolean }) {
    this.#slices = slices
    this.#hasSctp = hasSctp
  }

  /** The current desired servers, by ID. */
  get servers(): ReadonlyMap<string, VirtualServer> {
    return this.#servers
  }

  /** Placements by frontend key. */
  get placements(): ReadonlyMap<string, Placement> {
    return this.#placements
  }

  /** IDs of the IPv6 servers, by frontend key. */
  get ipv6(): ReadonlyMap<string, string> {
    return this.#ipv6
  }

  problems(): BalancerFailure[] {
    return [...this.#problems].flatMap(([id, messages]) =>
      messages.map((message) => ({ id, message })),
    )
  }

  /** Applies a change and returns the keys of the frontends whose placement may have changed. */
  async change(change: ServerChange): Promise<ReadonlySet<string>> {
    const changedKeys = new Set<string>()
    for (const id of applyChange(this.#servers, change).keys()) {
      const affectedKeys = this.#compile(id)
      for (const frontendKey of affectedKeys) {
        this.#resolveClaims(frontendKey)
        changedKeys.add(frontendKey)
      }
      await this.#slices.maybeYield()
    }
    return changedKeys
  }

  /** Recompiles a server and returns its old and new frontends. */
  #compile(id: string): string[] {
    const server = this.#servers.get(id)
    const before = this.#compiled.get(id)
    if (before !== undefined && server !== undefined && isSameServer(before.server, server)) {
      return []
    }
    this.#compiled.delete(id)
    this.#problems.delete(id)
    if (before !== undefined) this.#release(before.owner, id)
    if (server === undefined) return frontendKeys(before)
    const compiled = this.#isUnsupportedSctp(server)
      ? unsupportedSctp(server)
      : compileServer(server)
    this.#compiled.set(id, compiled)
    if (compiled.placement === undefined) this.#setProblems(id, compiled)
    else this.#claim(compiled.owner, id)
    return [...new Set([...frontendKeys(before), ...frontendKeys(compiled)])]
  }

  #isUnsupportedSctp({ protocol }: VirtualServer): boolean {
    return protocol === 'sctp' && !this.#hasSctp()
  }

  /** Decides which server gets a frontend. */
  #resolveClaims(frontendKey: string): void {
    const ids = [...(this.#claims.get(frontendKey) ?? [])].toSorted()
    const [first] = ids
    this.#placements.delete(frontendKey)
    this.#ipv6.delete(frontendKey)
    for (const id of ids) {
      const compiled = this.#compiled.get(id)
      if (compiled?.placement === undefined) continue
      if (id === first) {
        this.#placements.set(frontendKey, compiled.placement)
        if (frontendFamily(compiled.placement.frontend) === 'ipv6') this.#ipv6.set(frontendKey, id)
        this.#setProblems(id, compiled)
      } else {
        this.#setProblems(id, compiled, `${frontendKey}: conflicts with ${first}`)
      }
    }
  }

  #setProblems(id: string, { problem }: CompiledServer, conflict?: string): void {
    const messages = [problem, conflict].filter((message) => message !== undefined)
    if (messages.length === 0) this.#problems.delete(id)
    else this.#problems.set(id, messages)
  }

  #claim(frontendKey: string, id: string): void {
    const ids = this.#claims.get(frontendKey)
    if (ids === undefined) this.#claims.set(frontendKey, new Set([id]))
    else ids.add(id)
  }

  #release(frontendKey: string, id: string): void {
    const ids = this.#claims.get(frontendKey)
    ids?.delete(id)
    if (ids?.size === 0) this.#claims.delete(frontendKey)
  }
}

function frontendKeys(compiled: CompiledServer | undefined): string[] {
  return compiled?.placement === undefined ? [] : [compiled.owner]
}

function unsupportedSctp(server: VirtualServer): CompiledServer {
  const reason = 'this kernel does not track SCTP (CONFIG_NF_CT_PROTO_SCTP)'
  const problem = `port ${server.port}/sctp: ${reason}`
  return { server, owner: '', placement: undefined, problem }
}
