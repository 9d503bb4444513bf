/**
 * The mesh stream on which a node sends its metrics to a manager. Every member registers it, so the
 * name is kept outside `serving/`, which is loaded on demand.
 */
export const METRICS_STREAM = 'metrics.scrape'
