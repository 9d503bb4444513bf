/** A run of a job that has just been started. */
export interface StartedRunJson {
  /** The job's ID. */
  readonly ID: string
  readonly Iteration: number
  readonly Warnings?: readonly string[]
}

declare module '../../http/skein-routes.ts' {
  interface SkeinRoutes {
    /** Run a job now. */
    'POST /skein/services/{id}/run': {
      access: 'change'
      query: {
        /** Set to `1` to stop a run that is in progress. */
        replace?: string
      }
      response: StartedRunJson
    }
  }
}
