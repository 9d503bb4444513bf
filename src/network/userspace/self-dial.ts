/**
 * Prevents a published port from becoming its own backend. Some tasks, such as process tasks,
 * listen on this node's own address. If such a task stopped listening, the balancer could accept
 * connections on the task's port through its wildcard address. Each connection would then make the
 * balancer connect to itself again, until it ran out of sockets.
 *
 * A server is checked again when it changes, or when a server on a port that it dials changes.
 */
import { isIPv4 } from 'node:net'
import { networkInterfaces } from 'node:os'
import type { Backend, VirtualServer } from '../interfaces.ts'

const WILDCARDS: ReadonlySet<string> = new Set(['0.0.0.0', '::'])

/** Indexes which servers listen on each port and which servers dial it. */
export class SelfDialDetector {
  /** The servers listening on each protocol and port, by ID. */
  readonly #listening = new Map<string, Map<string, VirtualServer>>()
  /** The IDs of the servers that have a local backend on each protocol and port. */
  readonly #dialling = new Map<string, Set<string>>()

  /** Replaces `before` with `after`, and returns the IDs of other servers to check again. */
  replace(before: VirtualServer | undefined, after: VirtualServer | undefined): string[] {
    if (before !== undefined) {
      const { id } = before
      removeFromIndex(this.#listening, portKey(before, before.port), (servers) =>
        servers.delete(id),
      )
      for (const port of localPorts(before)) {
        removeFromIndex(this.#dialling, portKey(before, port), (ids) => ids.delete(id))
      }
    }
    if (after !== undefined) this.#add(after)
    const isMoved = before?.port !== after?.port || before?.address !== after?.address
    if (!isMoved) return []
    return [before, after].flatMap((server) =>
      server === undefined ? [] : [...(this.#dialling.get(portKey(server, server.port)) ?? [])],
    )
  }

  /** Whether dialling a backend of `server` would reach a published port of this node. */
  reaches({ protocol }: VirtualServer, backend: Backend): boolean {
    if (!backend.local) return false
    const existing = this.#listening.get(portKey({ protocol }, backend.port))?.values() ?? []
    return [...existing].some(({ address }) =>
      WILDCARDS.has(address) ? isOwnAddress(backend.address) : address === backend.address,
    )
  }

  #add(server: VirtualServer): void {
    const { id } = server
    const listening = portKey(server, server.port)
    const existing = this.#listening.get(listening)
    if (existing === undefined) this.#listening.set(listening, new Map([[id, server]]))
    else existing.set(id, server)
    for (const port of localPorts(server)) {
      const dialling = portKey(server, port)
      const ids = this.#dialling.get(dialling)
      if (ids === undefined) this.#dialling.set(dialling, new Set([id]))
      else ids.add(id)
    }
  }
}

function removeFromIndex<T extends { readonly size: number }>(
  index: Map<string, T>,
  key: string,
  remove: (entries: T) => void,
): void {
  const entries = index.get(key)
  if (entries === undefined) return
  remove(entries)
  if (entries.size === 0) index.delete(key)
}

function localPorts({ backends }: VirtualServer): Set<number> {
  return new Set(backends.flatMap(({ local, port }) => (local ? [port] : [])))
}

function portKey({ protocol }: Pick<VirtualServer, 'protocol'>, port: number): string {
  return `${protocol} ${port}`
}

function isOwnAddress(address: string): boolean {
  if (isIPv4(address) && address.startsWith('127.')) return true
  return Object.values(networkInterfaces()).some((list) =>
    list?.some((candidate) => candidate.address === address),
  )
}
