/** Connects the CLI to its process: the terminal, environment variables, the clock and Ctrl-C. */
import type { Writable } from 'node:stream'
import type { CommandContext, Console } from './parser/command.ts'

/** Everything a command needs except the API client. */
export type CliEnvironment = Omit<CommandContext, 'client'>

/** Returns the environment of the current process. */
export function processEnvironment(): CliEnvironment {
  const deployKey = process.env['SKEIN_KEY']
  delete process.env['SKEIN_KEY']
  return {
    deployKey,
    console: processConsole(),
    environment: new Proxy(process.env, { get: readVariable }),
    now: () => Date.now(),
    interruption: abortOnInterrupt,
  }
}

/** Ignores inherited members, so that names such as `constructor` are unset. */
function readVariable(variables: NodeJS.ProcessEnv, name: string | symbol): string | undefined {
  const value: unknown = Reflect.get(variables, name)
  return typeof value === 'string' ? value : undefined
}

function processConsole(): Console {
  // The reader of a pipe (`| head -1`) may close it early. That is not an error, so exit quietly.
  process.stdout.on('error', (error: NodeJS.ErrnoException) => {
    if (error.code === 'EPIPE') process.exit(0)
    process.stderr.write(`skein: cannot write the output: ${error.message}\n`)
    process.exit(1)
  })
  return {
    isTerminal: process.stdout.isTTY,
    // Terminals that do not know their width report 0.
    columns: process.stdout.isTTY ? process.stdout.columns || Infinity : Infinity,
    size: () => ({
      columns: process.stdout.columns || Infinity,
      rows: process.stdout.rows || Infinity,
    }),
    write: (text) => {
      process.stdout.write(text)
    },
    drained: () => flush(process.stdout, process.stderr),
    writeError: (text) => {
      process.stderr.write(text)
    },
  }
}

/**
 * Waits until nothing is queued. `drain` is not enough, because it ignores a short queue, which the
 * other stream would overtake if both write to the same pipe.
 */
export async function flush(...streams: readonly Writable[]): Promise<void> {
  for (const stream of streams) {
    // A failure is reported by the stream's `error` event.
    if (stream.writableLength > 0) await new Promise((resolve) => stream.write('', resolve))
  }
}

/**
 * Returns a signal that is aborted by the next Ctrl-C. A second Ctrl-C terminates the process as
 * usual.
 */
function abortOnInterrupt(): AbortSignal {
  const controller = new AbortController()
  process.once('SIGINT', () => controller.abort())
  return controller.signal
}
