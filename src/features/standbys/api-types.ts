/** A task on the node that received the request. */
export interface OwnTaskJson {
  readonly ID: string
  /** Such as `db.1`. */
  readonly Name: string
}

declare module '../../http/skein-routes.ts' {
  interface SkeinRoutes {
    /** Stop a task on this node until it is released. */
    'POST /skein/tasks/{name}/hold': { access: 'change'; response: OwnTaskJson }
    /** Let a held task on this node run again. */
    'POST /skein/tasks/{name}/release': { access: 'change'; response: OwnTaskJson }
    /** Make a standby on this node take over. Closing the connection calls the takeover off. */
    'POST /skein/tasks/{name}/take-over': {
      access: 'change'
      query: {
        /** Set to `1` to start on this node's copy, even if the primary has newer data. */
        acceptStale?: string
        /** Starts on this kept volume instead of the copy. The primary's data is then kept. */
        from?: string
        /** Calls the takeover off after this many seconds. By default, there is no limit. */
        timeout?: string
      }
      response: OwnTaskJson
    }
  }
}
