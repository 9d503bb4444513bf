declare module '../../http/skein-routes.ts' {
  interface SkeinRoutes {
    /** List every node as a target for Prometheus's HTTP service discovery. */
    'GET /skein/metrics/targets': { access: 'read'; response: readonly TargetGroup[] }
    /** Fetch the metrics of any node through this manager. */
    'GET /skein/metrics/nodes/{id}': { access: 'read'; produces: 'text/plain' }
  }
}

export interface TargetGroup {
  readonly targets: readonly string[]
  readonly labels: Readonly<Record<string, string>>
}
