/**
 * Carries a node's metrics to a manager. They are compressed because the link may be metered. They
 * use a stream instead of a request, so that on a slow link they do not delay other requests, and
 * the transfer stops when the scrape times out.
 */
import { promisify } from 'node:util'
import { constants, zstdCompressSync, zstdDecompress } from 'node:zlib'
import type { Metrics, NodeScrapeOptions } from '../interfaces.ts'
import type { Clock } from '../../../base/clock.ts'
import { deadline, rejectOnAbort } from '../../../base/deadline.ts'
import { SwarmError, errorText, isSwarmError, type ErrorCode } from '../../../base/errors.ts'
import { hasErrno } from '../../../base/errors.ts'
import type { Duplex, Mesh } from '../../../mesh/interfaces.ts'
import type { StoreView } from '../../../store/view.ts'
import { METRICS_STREAM } from '../methods.ts'

const MIB = 1024 * 1024
/** A node's response is untrusted. If it exceeds either limit, the scrape fails. */
export const COMPRESSED_BYTES_MAX = 2 * MIB
/** @limit monitoring One node's metrics, if a manager relays them. */
export const TEXT_BYTES_MAX = 16 * MIB
/** Limits the memory that a frame can make the decoder allocate to 8 MiB. */
const WINDOW_LOG_MAX = 23

const RELEASES_WITHOUT_METRICS = /^0\.[12]\./

const ADVICE: Partial<Record<ErrorCode, string>> = {
  UNAVAILABLE: '; it is down or cut off from this manager, see "skein node ls"',
  TIMED_OUT: '; if the link is slow, raise scrape_timeout',
}

type Nodes = Pick<StoreView, 'get'>

/** Answers a manager's stream. */
export async function sendMetrics(scrape: Metrics['scrape'], stream: Duplex): Promise<void> {
  await stream.write(await scrape((text) => zstdCompressSync(text)))
}

interface FetchComponents {
  readonly store: Nodes
  readonly mesh: Pick<Mesh, 'openStream'>
  readonly clock: Clock
}

/** Implements `Metrics.scrapeNode`. */
export async function fetchMetrics(
  { store, mesh, clock }: FetchComponents,
  nodeId: string,
  { signal: parent, timeoutMs }: NodeScrapeOptions,
): Promise<Uint8Array> {
  using timeout = deadline(clock, timeoutMs, 'scrape', parent)
  const { signal } = timeout
  let stream: Duplex | undefined
  try {
    stream = await mesh.openStream(nodeId, METRICS_STREAM, null, { signal, timeoutMs })
    return await decompress(await rejectOnAbort(signal, receive(stream)))
  } catch (error) {
    const cause: unknown = signal.aborted ? signal.reason : error
    stream?.abort(new SwarmError('ABORTED', 'metrics: the scrape failed'))
    if (!isSwarmError(cause)) throw cause
    throw explain(cause, nodeId, store)
  }
}

async function receive(stream: Duplex): Promise<Buffer> {
  const chunks: Uint8Array[] = []
  let sizeBytes = 0
  for await (const chunk of stream.source) {
    sizeBytes += chunk.byteLength
    if (sizeBytes > COMPRESSED_BYTES_MAX)
      throw tooLarge(`${COMPRESSED_BYTES_MAX / MIB} MiB compressed`)
    chunks.push(chunk)
  }
  await stream.end()
  return Buffer.concat(chunks)
}

async function decompress(compressed: Buffer): Promise<Buffer> {
  const params = { [constants.ZSTD_d_windowLogMax]: WINDOW_LOG_MAX }
  try {
    return await promisify(zstdDecompress)(compressed, { maxOutputLength: TEXT_BYTES_MAX, params })
  } catch (error) {
    if (hasErrno(error, 'ERR_BUFFER_TOO_LARGE')) throw tooLarge(`${TEXT_BYTES_MAX / MIB} MiB`)
    throw new SwarmError('INTERNAL', 'the response is corrupt', { cause: error })
  }
}

function tooLarge(limit: string): SwarmError {
  const message = `the response is larger than ${limit}; scrape this node directly`
  return new SwarmError('RESOURCE_EXHAUSTED', message)
}

/** Names the node and says what to do. */
function explain(error: SwarmError, nodeId: string, store: Nodes): SwarmError {
  const { hostname = nodeId, engineVersion = '' } = store.get('nodes', nodeId)?.description ?? {}
  const subject = `metrics of node ${hostname}`
  if (error.code !== 'UNIMPLEMENTED') {
    const advice = ADVICE[error.code] ?? ''
    return new SwarmError(error.code, `${subject}: ${errorText(error)}${advice}`)
  }
  // A node links to the managers shortly before it registers its handler.
  if (!RELEASES_WITHOUT_METRICS.test(engineVersion)) {
    return new SwarmError('UNAVAILABLE', `${subject}: the node is still starting; try again`)
  }
  const reason = `the node runs Skein ${engineVersion}, which has no metrics; upgrade it`
  return new SwarmError('UNIMPLEMENTED', `${subject}: ${reason}`)
}
