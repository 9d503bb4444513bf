/** The API's interface to the metrics. Implemented by `monitoring/`. */
export interface Metrics {
  /** Returns this node's metrics in Prometheus's text format. */
  scrape(): Promise<string>
}
