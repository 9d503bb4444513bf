/** The route that runs a job. */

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
        /** Stop a run that is in progress. */
        replace?: string
      }
      response: StartedRunJson
    }
  }
}
