/**
 * Ties this process's terminal or pipes to a program in a container, until the program or the user
 * ends that.
 */
import type { Duplex } from 'node:stream'
import { CommandError } from '../parser/command.ts'
import { readFrames } from './log-stream.ts'

/** What the program is given. */
interface SessionOptions {
  readonly hasInput: boolean
  readonly hasTerminal: boolean
  /** Tells the daemon how large the terminal is. */
  readonly resize: (rows: number, columns: number) => Promise<unknown>
}

/** @throws CommandError in docker's words when there is no terminal to give */
export function assertTerminal(): void {
  if (!process.stdin.isTTY) throw new CommandError('the input device is not a TTY')
}

/** Resolves when the program writes no more, or the user has left it. */
export async function joinSession(connection: Duplex, options: SessionOptions): Promise<void> {
  const { hasInput, hasTerminal } = options
  const { stdin, stdout, stderr } = process
  const resize = (): void => {
    // Some terminals do not know their own.
    if (stdout.rows === 0 || stdout.columns === 0) return
    // The program may have ended just now.
    void options.resize(stdout.rows, stdout.columns).catch(() => {})
  }
  const isRaw = hasInput && hasTerminal && stdin.isTTY
  if (isRaw) stdin.setRawMode(true)
  if (hasTerminal && stdout.isTTY) {
    resize()
    stdout.on('resize', resize)
  }
  if (hasInput) stdin.pipe(connection)
  else if (!hasTerminal) connection.end()
  try {
    if (hasTerminal) for await (const chunk of connection) stdout.write(chunk as Uint8Array)
    else {
      for await (const { stream, bytes } of readFrames(connection)) {
        ;(stream === 'stderr' ? stderr : stdout).write(bytes)
      }
    }
  } finally {
    if (isRaw) stdin.setRawMode(false)
    stdout.off('resize', resize)
    // Nobody waits for the next key.
    if (hasInput) stdin.destroy()
  }
}
