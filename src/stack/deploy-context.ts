/** What a deployment needs from the program that runs it, which is the CLI or the daemon. */
import type { ApiClient } from '../client/connection.ts'

export interface DeployContext {
  readonly client: ApiClient
  /** Reports progress. Like a warning, the text has no line end. */
  print(line: string): void
  warn(text: string): void
  /** Returns the wall-clock time in milliseconds. */
  now(): number
  /** Returns a signal that ends the waits for dependencies. */
  interruption(): AbortSignal
}

/** The images that are built as part of a deployment. */
export interface ImageBuilds {
  run(): Promise<void>
  /** Called instead of `run` in a dry run. */
  skip(): void
  /** Whether this deployment builds an image with this name. */
  includes(image: string): boolean
  /** Rejects if the name no longer refers to the image that was built. */
  checkUnchanged(image: string): Promise<void>
}
