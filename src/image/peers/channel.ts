/**
 * Lets content other than images use the chunk exchange. Each kind of content has a channel, with
 * its own method names on the mesh, so it has its own storage and access rules. All channels share
 * the bandwidth limits of image transfers.
 */
import { SwarmError } from '../../base/errors.ts'
import { Lazy } from '../../base/lazy.ts'
import { CHUNK_METHODS } from '../chunks/transfer/chunk-protocol.ts'
import type { DownloadHandler, DownloadHeader, ImagePeers } from '../interfaces.ts'
import { PERMIT_METHOD } from '../sites/permit-arbiter.ts'
import { SEARCH_METHODS } from './holder-search.ts'
import type { MeshMethod, MeshStream, MethodHandler } from '../../base/mesh-method.ts'

type Declaration = MeshMethod | MeshStream

const REQUESTS: readonly MeshMethod[] = [
  CHUNK_METHODS.layer,
  SEARCH_METHODS.has,
  SEARCH_METHODS.locate,
  PERMIT_METHOD,
]
const DOWNLOADS: readonly MeshStream<DownloadHeader>[] = [CHUNK_METHODS.index, CHUNK_METHODS.chunks]

/**
 * Returns the owner of a channel, which is created on first use or by a peer's first request.
 * `open` passes the channel's peers to a `LayerExchange` and, if it wants, to `serveSearches`.
 */
export function lazyChannel<T>(
  peers: ImagePeers,
  name: string,
  open: (channel: ImagePeers) => Promise<T>,
): Lazy<T> {
  const handlers = new Map<Declaration, unknown>()
  const rename = <M extends Declaration>(method: M): M => ({
    ...method,
    name: method.name.replace(/^image/, name),
  })
  const owner = new Lazy(() =>
    open({
      peers: () => peers.peers(),
      unreachableCount: () => peers.unreachableCount?.() ?? 0,
      hubOf: (nodeId) => peers.hubOf?.(nodeId),
      linkOf: (nodeId) => peers.linkOf?.(nodeId) ?? {},
      sites: () => peers.sites?.(),
      request: (nodeId, method, ...rest) => peers.request(nodeId, rename(method), ...rest),
      download: (nodeId, method, ...rest) => peers.download(nodeId, rename(method), ...rest),
      handle: (method, handler) => void handlers.set(method, handler),
      handleDownload: (method, handler) => void handlers.set(method, handler),
    }),
  )
  const find = async <H>(method: Declaration): Promise<H> => {
    await owner.get()
    const handler = handlers.get(method)
    if (handler !== undefined) return handler as H
    throw new SwarmError('NOT_FOUND', `this node does not serve ${rename(method).name}`)
  }
  for (const method of REQUESTS) {
    peers.handle(rename(method), async (...request) =>
      (await find<MethodHandler<unknown, unknown>>(method))(...request),
    )
  }
  for (const method of DOWNLOADS) {
    peers.handleDownload(rename(method), async function* (...request) {
      yield* (await find<DownloadHandler<DownloadHeader>>(method))(...request)
    })
  }
  return owner
}
