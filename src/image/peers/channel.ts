/**
 * Lets content other than images use the chunk exchange. Each kind of content has a channel, with
 * its own method names on the mesh, so it has its own storage and access rules. All channels share
 * the bandwidth limits of image transfers.
 */
import { SwarmError } from '../../base/errors.ts'
import { Lazy } from '../../base/lazy.ts'
import { CHUNK_METHODS } from '../chunks/transfer/chunk-protocol.ts'
import type { ImagePeers } from '../ports.ts'
import { SEARCH_METHODS } from './holder-search.ts'

type RequestHandler = Parameters<ImagePeers['handle']>[1]
type DownloadHandler = Parameters<ImagePeers['handleDownload']>[1]

const REQUESTS = [CHUNK_METHODS.layer, SEARCH_METHODS.has, SEARCH_METHODS.locate]
const DOWNLOADS = [CHUNK_METHODS.index, CHUNK_METHODS.chunks]

/**
 * Returns the owner of a channel, which is created on first use or by a peer's first request.
 * `open` passes the channel's peers to a `LayerExchange` and, if it wants, to `serveSearches`.
 */
export function lazyChannel<T>(
  peers: ImagePeers,
  name: string,
  open: (channel: ImagePeers) => Promise<T>,
): Lazy<T> {
  const requests = new Map<string, RequestHandler>()
  const downloads = new Map<string, DownloadHandler>()
  const rename = (method: string): string => method.replace(/^image/, name)
  const owner = new Lazy(() =>
    open({
      peers: () => peers.peers(),
      unreachableCount: () => peers.unreachableCount?.() ?? 0,
      hubOf: (nodeId) => peers.hubOf?.(nodeId),
      linkOf: (nodeId) => peers.linkOf?.(nodeId) ?? {},
      request: (nodeId, method, ...rest) => peers.request(nodeId, rename(method), ...rest),
      download: (nodeId, method, ...rest) => peers.download(nodeId, rename(method), ...rest),
      handle: (method, handler) => void requests.set(method, handler),
      handleDownload: (method, handler) => void downloads.set(method, handler),
    }),
  )
  const find = async <H>(handlers: ReadonlyMap<string, H>, method: string): Promise<H> => {
    await owner.get()
    const handler = handlers.get(method)
    if (handler !== undefined) return handler
    throw new SwarmError('NOT_FOUND', `this node does not serve ${rename(method)}`)
  }
  for (const method of REQUESTS) {
    peers.handle(rename(method), async (...request) => (await find(requests, method))(...request))
  }
  for (const method of DOWNLOADS) {
    peers.handleDownload(rename(method), async function* (...request) {
      yield* (await find(downloads, method))(...request)
    })
  }
  return owner
}
