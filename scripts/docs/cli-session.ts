/**
 * Runs many `skein` commands in one child process. Starting Node for each of the hundred or so help
 * pages would take half a minute; a session reads them all in about a second.
 */
import { fork, type ChildProcess } from 'node:child_process'
import { once } from 'node:events'
import { join } from 'node:path'

interface Result {
  readonly code: number
  readonly stdout: string
  readonly stderr: string
}

export interface SessionOptions {
  readonly env?: Readonly<Record<string, string>>
  readonly execArgv?: readonly string[]
}

/** The CLI's entry module in the checkout at `root`. */
export function cliMain(root: string): string {
  return join(root, 'src/cli/main.ts')
}

export class CliSession {
  readonly #child: ChildProcess
  readonly #exited = new AbortController()

  constructor(root: string, { env = {}, execArgv = [] }: SessionOptions = {}) {
    this.#child = fork(join(import.meta.dirname, 'cli-worker.ts'), [cliMain(root)], {
      env: { NODE_COMPILE_CACHE: join(root, 'node_modules/.cache/compiled'), ...env },
      execArgv: [...execArgv],
      stdio: ['ignore', 'ignore', 'inherit', 'ipc'],
    })
    this.#child.once('exit', (code) => this.#exited.abort(`the CLI exited with code ${code}`))
  }

  /** Runs one command. Commands must not overlap. */
  async run(args: readonly string[]): Promise<Result> {
    this.#child.send(args)
    const [result] = (await once(this.#child, 'message', { signal: this.#exited.signal })) as [
      Result,
    ]
    return result
  }

  /** Returns a command's standard output. @throws if the command fails */
  async output(args: readonly string[]): Promise<string> {
    const { code, stdout, stderr } = await this.run(args)
    if (code !== 0) throw new Error(`skein ${args.join(' ')}: exit code ${code}\n${stderr}`)
    return stdout
  }

  /** The help page of `command` and of every command below it, keyed by the full command name. */
  async helpPages(command: readonly string[] = []): Promise<Map<string, string>> {
    const help = await this.output([...command, '--help'])
    // Up to 0.4.0, the first help screen listed every command.
    const isShort = command.length === 0 && help.includes('skein help commands')
    const page = isShort ? await this.output(['help', 'commands']) : help
    const pages = new Map([[['skein', ...command].join(' '), page]])
    const lists = page.match(/^[\w ]*Commands:\n(?: .*\n)+/gim) ?? []
    for (const name of lists.join('').match(/(?<=^ {2})[a-z][\w-]*/gm) ?? []) {
      for (const entry of await this.helpPages([...command, name])) pages.set(...entry)
    }
    return pages
  }

  [Symbol.dispose](): void {
    this.#child.kill()
  }
}
