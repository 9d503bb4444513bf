import { ignored, meshStream } from '../../base/mesh-method.ts'

/** The stream on which a node sends its compressed metrics to a manager. */
export const METRICS_STREAM = meshStream({
  name: 'metrics.scrape',
  callers: 'managers',
  header: ignored,
})
