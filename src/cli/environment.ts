/** What a command line has around it: terminal, environment, time, Ctrl-C. */
import type { CommandContext, Console } from './parser/command.ts'

/** All that a command works with but the daemon. */
export type Surroundings = Omit<CommandContext, 'client'>

/** Those of this process. */
export function ownSurroundings(): Surroundings {
  return {
    console: processConsole(),
    environment: process.env,
    now: () => Date.now(),
    interruption: interrupted,
  }
}

function processConsole(): Console {
  // The reader of a pipe (`| head -1`) may close it early: that is not an error, and no more output
  // is needed.
  process.stdout.on('error', (error: NodeJS.ErrnoException) => {
    if (error.code === 'EPIPE') process.exit(0)
    throw error
  })
  return {
    isTerminal: process.stdout.isTTY,
    // Some terminals say 0: they do not know how wide they are.
    columns: process.stdout.isTTY ? process.stdout.columns || Infinity : Infinity,
    write: (text) => {
      process.stdout.write(text)
    },
    writeError: (text) => {
      process.stderr.write(text)
    },
  }
}

/**
 * From the call on, the first Ctrl-C aborts the signal; the second one ends the process as usual.
 */
function interrupted(): AbortSignal {
  const controller = new AbortController()
  process.once('SIGINT', () => controller.abort())
  return controller.signal
}
