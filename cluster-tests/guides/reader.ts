/** Follows a guide on the laptop of a fleet, whose machines have a real systemd and sshd. */
import { once } from 'node:events'
import { mkdirSync } from 'node:fs'
import { join } from 'node:path'
import { until } from '../../scripts/daemon-process.ts'
import type { Laptop, Result } from '../fleet/machines.ts'
import { LAPTOP, readGuide, saveFile } from './guide.ts'

const REPEAT_TIMEOUT_MS = 90_000

interface Instructions {
  /** Commands that the guide says to repeat, each with the output to wait for. */
  readonly repeat?: Readonly<Record<string, RegExp>>
  /** The guide's placeholders, each with the value that the reader pastes. */
  readonly paste?: Readonly<Record<string, string>>
}

export class Reader {
  /** The working directory. */
  readonly folder: string
  readonly #laptop: Laptop
  readonly #transcript: string[] = []

  constructor(laptop: Laptop, folder: string) {
    this.folder = join(laptop.home, folder)
    this.#laptop = laptop
    mkdirSync(this.folder, { recursive: true })
  }

  /**
   * Performs the steps of a section, and returns the standard output of each command.
   * @throws if a command fails
   */
  async follow(
    guide: string,
    heading: string,
    { repeat = {}, paste = {} }: Instructions = {},
  ): Promise<string[]> {
    const outputs: string[] = []
    for (const step of readGuide(guide, heading)) {
      if (step.type === 'file') {
        saveFile(this.folder, step)
        continue
      }
      if (step.machine !== LAPTOP) throw new Error(`${step.line}: does not run on the laptop`)
      const line = step.line.replaceAll(/\b[A-Z]+\b/g, (word) => paste[word] ?? word)
      const awaited = repeat[step.line]
      outputs.push(await (awaited ? this.repeat(line, awaited) : this.run(line)))
    }
    return outputs
  }

  async try(line: string): Promise<Result> {
    const result = await this.#shell(line)
    this.#record(line, result)
    return result
  }

  /** Returns a command's output. @throws if it fails */
  async run(line: string): Promise<string> {
    const { status, stdout, stderr } = await this.try(line)
    if (status !== 0) throw new Error(`${line} exited with ${status}:\n${stdout}${stderr}`)
    return stdout
  }

  /** Repeats a command until its output matches, whatever its exit status. */
  repeat(line: string, awaited: RegExp): Promise<string> {
    return until(
      `${line} to print ${awaited}`,
      async () => {
        const result = await this.#shell(`sleep 1; ${line}`)
        if (!awaited.test(result.stdout)) throw new Error(`${result.stdout}${result.stderr}`)
        this.#record(line, result)
        return result.stdout
      },
      REPEAT_TIMEOUT_MS,
    )
  }

  /** Starts the one command of a section. Disposing of the result is like pressing Ctrl-C. */
  start(guide: string, heading: string): AsyncDisposable {
    const [step] = readGuide(guide, heading)
    if (step?.type !== 'command') throw new Error(`${guide}: ${heading} has no command`)
    const { line } = step
    const child = this.#laptop.spawn('env', '--chdir', this.folder, 'sh', '-c', `exec ${line} 2>&1`)
    const closed = once(child, 'close')
    child.stdout?.on('data', (text) => this.#transcript.push(`$ ${line}\n${String(text)}`))
    return {
      async [Symbol.asyncDispose]() {
        child.kill('SIGINT')
        await closed
      },
    }
  }

  /** Returns the commands and their output since the last call. */
  takeTranscript(): string {
    return this.#transcript.splice(0).join('')
  }

  #shell(line: string): Promise<Result> {
    return this.#laptop.try('env', '--chdir', this.folder, 'sh', '-c', line)
  }

  #record(line: string, { stdout, stderr }: Result): void {
    this.#transcript.push(`$ ${line}\n${stderr}${stdout}`)
  }
}
