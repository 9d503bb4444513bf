/** What a deployment needs from the program that runs it, which is the CLI or the daemon. */
import type { ApiClient } from '../client/connection.ts'

export interface DeployContext {
  readonly client: ApiClient
  /** Reports progress. Like a warning, the text has no line end. */
  print(line: string): void
  warn(text: string): void
  /** Returns the time in milliseconds. */
  now(): number
  /** Returns a signal that ends the waits for dependencies. */
  interruption(): AbortSignal
  /**
   * Waits between polls, in place of a timer. If it knows when the swarm changes, it may return
   * sooner than `delayMs`, or wait for up to `limitMs`.
   */
  readonly pause?: (delayMs: number, limitMs: number) => Promise<void>
}

/** The images that are built as part of a deployment. */
export interface ImageBuilds {
  run(): Promise<void>
  /** Called instead of `run` in a dry run. */
  skip(): void
  /** Whether this deployment builds an image with this name. */
  includes(image: string): boolean
  /** Returns the digest of an image that has been built, unless the name is not one of those. */
  digestOf(image: string): string | undefined
}
