/**
 * Runs the commands of tpm2-tools that make up one operation, and explains their errors.
 *
 * The commands pass objects and sessions to each other in context files. These include session
 * keys, so they are kept in memory and deleted afterwards. Secrets travel only through pipes.
 */
import { mkdtemp, readFile, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import type { Clock } from '../../base/clock.ts'
import { deadline, rejectOnAbort } from '../../base/deadline.ts'
import { SwarmError, isSwarmError, hasErrno } from '../../base/errors.ts'
import { findTool } from '../../host/find-tool.ts'
import { installCommandFor } from '../../host/requirements/installed.ts'
import { PROGRAMS } from '../../host/requirements/programs.ts'
import { runCommand, type CommandResult } from '../../host/run-command.ts'
import { removeTree } from '../../host/files/tree-removal.ts'

/** Timeout for one command. A slow TPM needs a few seconds to derive a primary key. */
const COMMAND_TIMEOUT_MS = 15_000
const KILL_DELAY_MS = 100

const SESSION_FILE = 'session.ctx'

/** Explanations for the errors that an operator can act on. */
const EXPLANATIONS: readonly (readonly [RegExp, string])[] = [
  [/Could not load tcti|tcti:/i, 'it is missing, in use, or not accessible to this user'],
  [/Esys_CreatePrimary\(0x9A2\)/, 'its owner hierarchy has a password, which is not supported'],
  [
    /(?:unrecognized|invalid) option/,
    `tpm2-tools is too old; install version ${PROGRAMS.tpm.minimum} or later`,
  ],
]

export class TpmTools implements AsyncDisposable {
  readonly #clock: Clock
  readonly #tcti: string
  readonly #directory: string

  private constructor(clock: Clock, location: { tcti: string; directory: string }) {
    this.#clock = clock
    this.#tcti = location.tcti
    this.#directory = location.directory
  }

  static async open(clock: Clock, tcti: string): Promise<TpmTools> {
    const directory = await mkdtemp('/dev/shm/skein-tpm-').catch((error: unknown) => {
      if (!hasErrno(error, 'ENOENT', 'EACCES', 'EROFS')) throw error
      return mkdtemp(join(tmpdir(), 'skein-tpm-'))
    })
    return new TpmTools(clock, { tcti, directory })
  }

  /** Runs `tpm2_COMMAND` and returns its output. @throws UNAVAILABLE, TIMED_OUT */
  async run(command: string, args: readonly string[], input?: string): Promise<string> {
    const { code, stdout, stderr } = await this.#spawn(command, args, input)
    if (code === 0) return stdout
    // The standard output may hold a secret, so it never becomes part of an error.
    const reason =
      EXPLANATIONS.find(([pattern]) => pattern.test(stderr))?.[1] ??
      `tpm2_${command}: ${/^ERROR: (.*)/m.exec(stderr)?.[1]?.trim() ?? 'the command failed'}`
    throw new SwarmError('UNAVAILABLE', `cannot use the TPM at ${this.#tcti}: ${reason}`)
  }

  /**
   * Like `run`, for a command that loads objects. Without a resource manager, they would stay in
   * the TPM, which has room for only three.
   */
  runAndFlush(command: string, args: readonly string[], input?: string): Promise<string> {
    return this.#withCleanUp(() => this.run(command, args, input), ['--transient-object'])
  }

  /** Starts a session, passes its file to `use`, and ends it. */
  withSession<T>(args: readonly string[], use: (file: string) => Promise<T>): Promise<T> {
    const start = async (): Promise<T> => {
      await this.runAndFlush('startauthsession', ['--session', SESSION_FILE, ...args])
      return await use(SESSION_FILE)
    }
    return this.#withCleanUp(start, [SESSION_FILE])
  }

  async read(file: string): Promise<string> {
    return await readFile(join(this.#directory, file), 'base64')
  }

  async write(file: string, base64: string): Promise<void> {
    await writeFile(join(this.#directory, file), base64, 'base64')
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await removeTree(this.#directory)
  }

  async #withCleanUp<T>(work: () => Promise<T>, flushArgs: readonly string[]): Promise<T> {
    const result = await work().catch(async (error: unknown) => {
      // A TPM that hangs would not answer the flush either. The first error is the one to report.
      if (!isSwarmError(error, 'TIMED_OUT'))
        await Promise.allSettled([this.run('flushcontext', flushArgs)])
      throw error
    })
    await this.run('flushcontext', flushArgs)
    return result
  }

  async #spawn(command: string, args: readonly string[], input = ''): Promise<CommandResult> {
    const program = findTool(`tpm2_${command}`)
    if (program === undefined)
      throw new SwarmError(
        'UNAVAILABLE',
        `tpm2-tools is not installed; run ${installCommandFor(PROGRAMS.tpm)}`,
      )
    // A command that is blocked in the TPM's driver outlives SIGKILL, so it has a deadline as well.
    using limit = deadline(this.#clock, COMMAND_TIMEOUT_MS, `TPM at ${this.#tcti}`)
    const options = { cwd: this.#directory, input, timeoutMs: COMMAND_TIMEOUT_MS + KILL_DELAY_MS }
    const result = runCommand([program, `--tcti=${this.#tcti}`, ...args], options)
    return await rejectOnAbort(limit.signal, result)
  }
}
