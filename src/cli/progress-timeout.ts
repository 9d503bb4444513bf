/** How long a client waits for services when nothing gets further, and what it says then. */
import { printableLine } from '../base/printable.ts'
import type { Arguments } from './parser/arguments.ts'
import type { Flag } from './parser/command.ts'
import type { ServiceJson, TaskJson } from './client/swarm-api.ts'
import { placeOf } from './task-slots.ts'

/** Waiting ends when no task has come to run for so long. */
const PATIENCE_DEFAULT_MS = 300_000

/** `--timeout` */
export const TIMEOUT_FLAG: Flag = {
  name: 'timeout',
  kind: 'duration',
  help: 'Stop waiting when no task has come to run for so long, 0 = never (default 5m)',
}

/** What `--timeout` says, in milliseconds. */
export function patienceOf(given: Arguments): number {
  const patienceNs = given.number('timeout', 'duration')
  return patienceNs === undefined ? PATIENCE_DEFAULT_MS : patienceNs / 1e6
}

/** Counts the time in which no task came to run and none was on its way. */
export class Patience {
  readonly limitMs: number
  #lastMs: number
  #idleMs = 0
  #mostDone = 0

  constructor(nowMs: number, limitMs: number) {
    this.#lastMs = nowMs
    this.limitMs = limitMs
  }

  /** @param seen `done`: how many tasks are where they should be */
  isOver(
    nowMs: number,
    seen: {
      readonly services: readonly ServiceJson[]
      readonly tasks: readonly TaskJson[]
      readonly done: number
    },
  ): boolean {
    const passedMs = nowMs - this.#lastMs
    this.#lastMs = nowMs
    if (seen.done > this.#mostDone) {
      this.#mostDone = seen.done
      this.#idleMs = 0
    } else if (!areOnTheirWay(seen.tasks)) {
      this.#idleMs += passedMs
    }
    // An update pauses between its steps.
    const pausesNs = seen.services.map(({ Spec }) => Spec.UpdateConfig?.Delay ?? 0)
    return this.limitMs > 0 && this.#idleMs >= this.limitMs + Math.max(0, ...pausesNs) / 1e6
  }

  /** For people: why the waiting is over, what of it is missing, and how to see more. */
  text(missing: readonly string[], command: string): string {
    return [
      `Not waiting any longer: no task has come to run for ${this.limitMs / 1000} s.`,
      ...missing.map(printableLine),
      `Skein goes on trying. Use \`${command}\` to check progress.\n`,
    ].join('\n')
  }
}

/**
 * An image may take hours to come, and so may the work of a job. But a task that took the place of
 * one that failed is more likely to end as that one did: an image that no node has is looked for
 * again and again.
 */
function areOnTheirWay(tasks: readonly TaskJson[]): boolean {
  const failed = new Set(tasks.filter((task) => (task.Status.Err ?? '') !== '').map(placeOf))
  return tasks.some((task) => {
    const { Status, DesiredState } = task
    const isWorking = DesiredState === 'complete' && Status.State === 'running'
    return isWorking || (Status.State === 'preparing' && !failed.has(placeOf(task)))
  })
}

/** What the tasks said last of their trouble; empty: nothing. */
export function troubleOf(tasks: readonly TaskJson[]): string {
  const [last] = tasks
    .filter(({ Status }) => (Status.Err ?? '') !== '')
    .toSorted((a, b) => (a.Status.Timestamp < b.Status.Timestamp ? 1 : -1))
  return last?.Status.Err ?? ''
}
