/** A client on an imitation of macOS. `as-mac.sh` says how far the imitation goes. */
import { join } from 'node:path'
import { run, type CommandResult } from '../../../scripts/daemon-process.ts'

const TIMEOUT_MS = 180_000

export class Mac {
  readonly directory: string
  readonly #node: string
  readonly #env: Readonly<Record<string, string>>

  constructor(directory: string, env: Readonly<Record<string, string>>, node = process.execPath) {
    this.directory = directory
    this.#env = env
    this.#node = node
  }

  /** The directory that is its whole `PATH`. */
  get bin(): string {
    return join(this.directory, 'bin')
  }

  get home(): string {
    return join(this.directory, 'home')
  }

  /** Runs a script in the home directory, and stops at its first failure. */
  sh(script: string): Promise<CommandResult> {
    const args = [this.directory, this.#node, 'sh', '-ec', `cd; ${script}`]
    const options = { env: this.#env, timeoutMs: TIMEOUT_MS }
    return run(join(import.meta.dirname, 'as-mac.sh'), args, options)
  }
}
