/** Declares background work that follows the store. See docs/internals/architecture.md. */
import type { BackoffRange } from '../../base/backoff.ts'
import type { TableName } from '../tables.ts'
import type { Change } from '../view.ts'

export interface Loop<Body extends LoopBody = LoopBody> {
  /** A noun phrase for the log and `skein status`, such as "image copies". */
  readonly name: string
  /** A leader loop gets a new body in each term, once all earlier entries have been applied. */
  readonly runsOn: 'leader' | 'managers' | 'all'
  /** If set, a failed assertion ends the daemon. Optional features must not set it. */
  readonly isCore?: true
  /** The changes that wake the loop. A predicate sees every change, so it must be cheap. */
  readonly wakesOn?: readonly TableName[] | ((change: Change) => boolean)
  /** Subscribes to other events that wake the loop. Returns a function that unsubscribes. */
  readonly subscribe?: ((wake: () => void) => () => void) | undefined
  /** The delay between a wake-up and its pass. By default, the pass starts in a microtask. */
  readonly debounceMs?: number
  /** The delays after failures. The default is 100 ms to 10 s. */
  readonly backoff?: BackoffRange
  /** Whether a body should exist. Checked after each wake-up, between passes. Defaults to true. */
  isNeeded?(isRunning: boolean): boolean
  load(context: LoopContext): Body | Promise<Body>
}

export interface LoopContext {
  /** Aborts as soon as the body must stop. */
  readonly signal: AbortSignal
  /** Requests a pass, at the latest after `delayMs` if given. It does not check `isNeeded`. */
  readonly requestPass: (delayMs?: number) => void
}

/** The milliseconds until the next pass. Infinity or no value waits for a wake-up. */
export type NextPass = number | void

export interface LoopBody {
  /** Does the work. Passes never overlap, and one that throws is retried with backoff. */
  pass?(): NextPass | Promise<NextPass>
  /** Sees every change, for a body that tracks what is dirty and calls `requestPass`. */
  onChange?(change: Change): void
  /** Called before the first pass, and whenever `onChange` may have missed changes. */
  markAll?(): void
  /** Called after the signal has aborted and the last pass has ended. */
  stop?(): void | Promise<void>
}

export interface LoopHandle<Body extends LoopBody = LoopBody> extends AsyncDisposable {
  /** Undefined unless the loop is running on this node. */
  readonly body: Body | undefined
  /** Like `body`, but first loads a body that is needed. */
  loaded(): Promise<Body | undefined>
  /** Checks `isNeeded` again and requests a pass. */
  wake(): void
  /** Resolves once no pass is in progress or ready to start. It does not wait for timers. */
  settled(): Promise<void>
}

export interface Loops {
  /** Runs `loop` until its handle is disposed of or the member closes. */
  add<Body extends LoopBody>(loop: Loop<Body>): LoopHandle<Body>
}
