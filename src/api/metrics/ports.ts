/** The API's interface to the metrics. Implemented by `monitoring/`. */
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
  /** Undefined unless the daemon runs with `--metrics-addr`. */
  readonly endpoint?: MetricsEndpoint | undefined
}

export interface NodeScrapeOptions {
  readonly signal: AbortSignal
  readonly timeoutMs: number
}

/** The TCP port that serves metrics and health checks. */
export interface MetricsEndpoint {
  /** For example `https://0.0.0.0:9323`. */
  readonly url: string
  /** If the port is not open, explains why and what to do. */
  readonly problem: string | undefined
}
