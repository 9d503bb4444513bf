/**
 * How this node's executable is replaced by a new release, and restored if that one fails.
 * `local-installation.ts` implements it.
 */

/** A verified executable on this node's disk. */
export interface StagedRelease {
  readonly path: string
  readonly version: string
  /** Identifies the attempt, so that an old failure is not mistaken for the result of a retry. */
  readonly attemptId: string
}

/** The latest attempt to run a new release. It survives restarts and power cuts. */
export interface Trial {
  readonly attemptId: string
  readonly version: string
  readonly previousVersion: string
  /** A `running` trial is rolled back unless it is confirmed in time. */
  readonly state: 'running' | 'confirmed' | 'rolled-back'
  /** Why the release was rolled back. */
  readonly reason?: string
}

export interface Installation {
  /** The path of the executable that this daemon was started from. */
  readonly executable: string
  /** Returns why this node cannot upgrade itself and what to do, or undefined if it can. */
  obstacle(): Promise<string | undefined>
  /** Returns undefined if there was no attempt, or another version was installed by hand since. */
  trial(): Promise<Trial | undefined>
  /**
   * Installs the release on trial. It runs once the daemon has exited and been restarted. It
   * gets one start, from which `timeoutMs` counts. The staged file is copied and may be deleted.
   * @throws FAILED_PRECONDITION, STORAGE_FULL
   */
  begin(release: StagedRelease, timeoutMs: number): Promise<void>
  /** Keeps the release that is on trial. @throws FAILED_PRECONDITION if it was rolled back */
  confirm(): Promise<void>
  /** Records why the release on trial is not healthy yet, as the reason for a later rollback. */
  noteProblem(reason: string): Promise<void>
}
