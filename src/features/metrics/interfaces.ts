/** The source of the metrics that the routes serve. */
export interface Metrics {
  /**
   * Passes this node's metrics, in Prometheus's text format, to `encode` and returns its result.
   * The next scrape reuses the buffer, so `encode` must compress or copy it before it returns.
   */
  scrape(encode: (text: Uint8Array) => Uint8Array): Promise<Uint8Array>
  /**
   * Fetches another node's metrics through the mesh. Only a manager may call this.
   * @throws UNAVAILABLE, TIMED_OUT, RESOURCE_EXHAUSTED, UNIMPLEMENTED if the node is too old
   */
  scrapeNode(nodeId: string, options: NodeScrapeOptions): Promise<Uint8Array>
}

export interface NodeScrapeOptions {
  readonly signal: AbortSignal
  readonly timeoutMs: number
}

export interface MetricsComponents {
  readonly metrics: Metrics
}
