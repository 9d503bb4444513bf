/**
 * Metrics, health checks and service discovery for Prometheus. Both the API socket and the metrics
 * port (`serving/`) serve these routes, so a route added here is reachable over TCP.
 */
import { constants, gzipSync } from 'node:zlib'
import { SwarmError } from '../../base/errors.ts'
import { requireManager } from '../../api/access/manager.ts'
import { json, type Reply } from '../../http/reply.ts'
import type { ApiRequest } from '../../http/request.ts'
import { route, skeinRoute, type Route } from '../../http/router.ts'
import { findNode } from '../../api/lookup.ts'
import type { ApiComponents } from '../../api/components.ts'
import type { Metrics, MetricsComponents } from './interfaces.ts'
import { readinessReply } from './readiness.ts'
import { NODE_METRICS_PATH, scrapeTargets } from './scrape-targets.ts'

export type MetricsRequest = Pick<ApiRequest, 'parameters' | 'query' | 'headers' | 'signal'>
export type MetricsHandler = (request: MetricsRequest) => Reply | Promise<Reply>

const CONTENT_TYPE = 'text/plain; version=0.0.4; charset=utf-8'

const GZIP_OPTIONS = { level: constants.Z_BEST_SPEED }

const TIMEOUT_HEADER = 'x-prometheus-scrape-timeout-seconds'
/** Prometheus's default scrape timeout. */
const TIMEOUT_DEFAULT_MS = 10_000
const TIMEOUT_MAX_MS = 300_000
/** The share of the client's timeout that a node gets. The rest is left for sending the reply. */
const NODE_TIMEOUT_SHARE = 0.9

export function metricsRoutes(
  components: ApiComponents & MetricsComponents,
): readonly Route<MetricsHandler>[] {
  const get = (pattern: string, handler: MetricsHandler): Route<MetricsHandler> =>
    route('GET', pattern, 'read', handler)
  return [
    get('/healthz', () => ({ type: 'text', status: 200, text: 'ok\n' })),
    get('/readyz', ({ query }) => readinessReply(components, { isVerbose: query.has('verbose') })),
    get('/metrics', (request) =>
      metricsReply(request, (encode) => components.metrics.scrape(encode)),
    ),
    skeinRoute('GET /skein/metrics/targets', 'read', ({ headers }) =>
      json(scrapeTargets(requireManager(components).store, headers.host)),
    ),
    skeinRoute(`GET ${NODE_METRICS_PATH}/{id}`, 'read', (request) =>
      metricsReply(request, (encode) => scrapeNode(components, request, encode)),
    ),
  ]
}

async function scrapeNode(
  components: ApiComponents & MetricsComponents,
  request: MetricsRequest,
  encode: (text: Uint8Array) => Uint8Array,
): Promise<Uint8Array> {
  const { metrics } = components
  const { store, nodeId } = requireManager(components)
  const { id } = findNode(store, request.parameters['id'] ?? '')
  if (id === nodeId) return await metrics.scrape(encode)
  const timeoutMs = Math.ceil(clientTimeoutMs(request) * NODE_TIMEOUT_SHARE)
  return encode(await metrics.scrapeNode(id, { signal: request.signal, timeoutMs }))
}

function clientTimeoutMs({ headers }: MetricsRequest): number {
  const header = headers[TIMEOUT_HEADER]
  if (header === undefined) return TIMEOUT_DEFAULT_MS
  const seconds = Number(header)
  if (seconds > 0) return Math.min(seconds * 1000, TIMEOUT_MAX_MS)
  throw new SwarmError('INVALID_ARGUMENT', `header ${TIMEOUT_HEADER}: must be a positive number`)
}

async function metricsReply(request: MetricsRequest, scrape: Metrics['scrape']): Promise<Reply> {
  const isCompressed = acceptsGzip(request.headers['accept-encoding'])
  const body = await scrape((text) =>
    isCompressed ? gzipSync(text, GZIP_OPTIONS) : Buffer.from(text),
  )
  const headers = {
    'Content-Type': CONTENT_TYPE,
    Vary: 'Accept-Encoding',
    ...(isCompressed && { 'Content-Encoding': 'gzip' }),
  }
  return { type: 'buffer', status: 200, headers, body }
}

/** A weight of zero, as in `gzip;q=0`, refuses an encoding (RFC 9110, 12.5.3). */
function acceptsGzip(header = ''): boolean {
  return header.split(',').some((entry) => {
    const [name, weight = 'q=1'] = entry.toLowerCase().replaceAll(/\s/g, '').split(';')
    return name === 'gzip' && Number(weight.replace('q=', '')) > 0
  })
}
