/** Makes a fully connected test network behave like a large swarm's mesh, and counts the dials. */
import type { ImagePeers } from '../interfaces.ts'

/** Hubs are linked to every node. Two other nodes are linked once one has called the other. */
export class SparseLinks {
  readonly #hubs: readonly string[]
  /** The nodes that each node has dialled. */
  readonly #dialled = new Map<string, Set<string>>()

  constructor(hubs: readonly string[]) {
    this.#hubs = hubs
  }

  /** Returns the nodes to which `name` has opened a link. */
  dialledBy(name: string): readonly string[] {
    return [...(this.#dialled.get(name) ?? [])]
  }

  /** Returns a node's view of the sparse network, given its view of the full one. */
  wrap(name: string, peers: ImagePeers): ImagePeers {
    const dialled = new Set<string>()
    this.#dialled.set(name, dialled)
    const connect = (to: string): string => {
      if (!this.#isLinked(name, to)) dialled.add(to)
      return to
    }
    return {
      ...peers,
      hubOf: (to) =>
        this.#isLinked(name, to)
          ? undefined
          : this.#hubs.find((hub) => peers.peers().includes(hub)),
      request: (to, ...rest) => peers.request(connect(to), ...rest),
      download: (to, ...rest) => peers.download(connect(to), ...rest),
    }
  }

  #isLinked(name: string, other: string): boolean {
    const opens = (from: string, to: string): boolean =>
      this.#hubs.includes(from) || this.#dialled.get(from)?.has(to) === true
    return opens(name, other) || opens(other, name)
  }
}
