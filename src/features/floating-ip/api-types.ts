/** One floating address on one of the nodes that share it. */
export interface FloatingIpJson {
  readonly Address: string
  /** Empty if the node has no site label. */
  readonly Site: string
  readonly NodeID: string
  readonly Hostname: string
  /** `unknown` means that the node did not answer. */
  readonly State: 'holder' | 'backup' | 'starting' | 'failed' | 'unknown'
  readonly Error: string
}

declare module '../../http/skein-routes.ts' {
  interface SkeinRoutes {
    /** List the floating addresses and the nodes that hold them. */
    'GET /skein/floating-ips': { access: 'read'; response: readonly FloatingIpJson[] }
  }
}
