/**
 * An in-memory network of image peers for tests, with fault injection: nodes can fail, truncate
 * downloads, corrupt data or disconnect.
 */
import { once } from 'node:events'
import { assert } from '../../base/assert.ts'
import { SwarmError } from '../../base/errors.ts'
import type { ImagePeers } from '../interfaces.ts'
import { guarded, parseBody } from '../../base/mesh-method.ts'

type RequestHandler = (body: unknown, from: string) => Promise<unknown>
type DownloadHandler = (body: unknown, from: string) => Promise<AsyncIterable<Uint8Array>>

/** The nodes have no roles, so every one of them counts as a manager. */
const isManager = (): boolean => true

interface Node {
  readonly requests: Map<string, RequestHandler>
  readonly downloads: Map<string, DownloadHandler>
  isConnected: boolean
  failure?: Error
  /** Bytes after which each download breaks. */
  truncateAfterBytes: number
  isCorrupting: boolean
  isStalling: boolean
  isHanging: boolean
}

/** The record of one download. */
interface Download {
  readonly from: string
  readonly to: string
  bytes: number
  /** Whether the download was truncated; see `truncateAfter`. */
  isTruncated: boolean
}

/** All nodes, fully connected. */
export class PeerNetwork {
  /** All downloads so far. */
  readonly downloads: Download[] = []
  readonly #nodes = new Map<string, Node>()

  /** Total size of all downloads so far. */
  get totalBytes(): number {
    return this.downloads.reduce((sum, { bytes }) => sum + bytes, 0)
  }

  /** Returns a node's view of the network, creating the node on first use. */
  node(name: string): ImagePeers {
    const node: Node = this.#nodes.get(name) ?? {
      requests: new Map(),
      downloads: new Map(),
      isConnected: true,
      truncateAfterBytes: Infinity,
      isCorrupting: false,
      isStalling: false,
      isHanging: false,
    }
    this.#nodes.set(name, node)
    return {
      peers: () => this.#peersOf(name),
      request: async (to, method, body, { signal }) => {
        signal.throwIfAborted()
        if (this.#reachableNode(to).isHanging) await rejectOnAbort(signal)
        const handler = this.#reachableNode(to).requests.get(method.name)
        assert(handler !== undefined, `no handler for ${method.name}`)
        const response = structuredClone(await handler(structuredClone(body), name))
        return parseBody(method.response, response, `${method.name}: the response`)
      },
      download: (to, method, body, { signal }) =>
        this.#download({ to, name, method: method.name, body }, signal),
      handle: (method, handler) =>
        void node.requests.set(method.name, guarded(method, isManager, handler)),
      handleDownload: (method, handler) =>
        void node.downloads.set(method.name, guarded(method, isManager, handler)),
    }
  }

  disconnect(name: string): void {
    this.#getNode(name).isConnected = false
  }

  connect(name: string): void {
    this.#getNode(name).isConnected = true
  }

  /** Makes every request to `name` fail. */
  fail(name: string, failure: Error): void {
    this.#getNode(name).failure = failure
  }

  /** Makes every download from `name` break after `bytes` bytes. */
  truncateAfter(name: string, bytes: number): void {
    this.#getNode(name).truncateAfterBytes = bytes
  }

  /** Makes every download from `name` return corrupted data. */
  corrupt(name: string): void {
    this.#getNode(name).isCorrupting = true
  }

  /** Makes every download from `name` stall until it is cancelled. */
  stall(name: string): void {
    this.#getNode(name).isStalling = true
  }

  /** Makes every request to `name` hang. */
  hang(name: string): void {
    this.#getNode(name).isHanging = true
  }

  async *#download(
    call: {
      readonly to: string
      readonly name: string
      readonly method: string
      readonly body: unknown
    },
    signal: AbortSignal,
  ): AsyncGenerator<Uint8Array, void> {
    const node = this.#reachableNode(call.to)
    const handler = node.downloads.get(call.method)
    assert(handler !== undefined, `no handler for ${call.method}`)
    const download: Download = { from: call.to, to: call.name, bytes: 0, isTruncated: false }
    this.downloads.push(download)
    if (node.isStalling) await rejectOnAbort(signal)
    for await (const chunk of await handler(structuredClone(call.body), call.name)) {
      for (let offset = 0; offset < chunk.length; offset += 16_384) {
        signal.throwIfAborted()
        const piece = Buffer.from(chunk.subarray(offset, offset + 16_384))
        if (download.bytes + piece.length > node.truncateAfterBytes) {
          download.isTruncated = true
          throw new SwarmError('UNAVAILABLE', `peer ${call.to}: connection lost`)
        }
        if (node.isCorrupting) piece[0] = (piece[0] ?? 0) ^ 0xff
        download.bytes += piece.length
        yield piece
      }
    }
  }

  #reachableNode(name: string): Node {
    const node = this.#getNode(name)
    if (!node.isConnected) throw new SwarmError('UNAVAILABLE', `peer ${name}: disconnected`)
    if (node.failure !== undefined) throw node.failure
    return node
  }

  #peersOf(name: string): string[] {
    return [...this.#nodes]
      .filter(([other, node]) => other !== name && node.isConnected && node.requests.size > 0)
      .map(([other]) => other)
  }

  #getNode(name: string): Node {
    const node = this.#nodes.get(name)
    assert(node !== undefined, `no node ${name}`)
    return node
  }
}

async function rejectOnAbort(signal: AbortSignal): Promise<void> {
  if (!signal.aborted) await once(signal, 'abort')
  signal.throwIfAborted()
}
