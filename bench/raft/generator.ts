/**
 * Runs the load generator in its own process, separate from the servers and the benchmark script.
 */
import { fork, type ChildProcess } from 'node:child_process'
import { once } from 'node:events'
import type { Command } from './load.ts'

export class Generator implements AsyncDisposable {
  readonly #child: ChildProcess = fork(new URL('load.ts', import.meta.url).pathname)

  /**
   * Sends a command to the generator and returns its result.
   * @throws the generator's error if the command fails
   */
  async run<T>(command: Command): Promise<T> {
    const reply = once(this.#child, 'message')
    this.#child.send(command)
    const [{ result, error }] = (await reply) as [{ result: T; error?: string }]
    if (error !== undefined) throw new Error(error)
    return result
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#child.kill()
    await once(this.#child, 'exit')
  }
}
