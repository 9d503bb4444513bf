export interface PortForwardJson {
  /** The task that the next connection would try first, such as `web.1`. */
  readonly Task: string
  /** The host name of its node. */
  readonly Node: string
}

declare module '../../http/skein-routes.ts' {
  interface SkeinRoutes {
    /** Check that a service or task, such as `web.1`, is running and can be connected to. */
    'POST /skein/port-forward/{target}/check': { access: 'change'; response: PortForwardJson }
    /**
     * Connect to a TCP port of a service or task. Send `Upgrade: tcp`. Both directions then carry
     * Docker's stream frames, and an empty frame ends its direction.
     */
    'POST /skein/port-forward/{target}/connect': {
      access: 'change'
      query: { port: string }
      produces: 'application/vnd.docker.multiplexed-stream'
    }
  }
}
