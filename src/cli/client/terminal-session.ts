/**
 * Connects this process's terminal or pipes to a process in a container, until that process exits
 * or the user detaches.
 */
import type { Duplex } from 'node:stream'
import { CommandError } from '../parser/command.ts'
import { readFrames } from '../../formats/log-stream.ts'

interface SessionOptions {
  readonly hasInput: boolean
  readonly hasTerminal: boolean
  /** Sends the terminal size to the daemon. */
  readonly resize: (rows: number, columns: number) => Promise<unknown>
}

/** @throws CommandError with Docker's message if standard input is not a terminal */
export function assertTerminal(): void {
  if (!process.stdin.isTTY) throw new CommandError('the input device is not a TTY')
}

/** Resolves when the process's output ends or the user detaches. */
export async function attachSession(connection: Duplex, options: SessionOptions): Promise<void> {
  const { hasInput, hasTerminal } = options
  const { stdin, stdout, stderr } = process
  const resize = (): void => {
    // Some terminals do not know their own size.
    if (stdout.rows === 0 || stdout.columns === 0) return
    // The process may have just exited, so a failed resize is ignored.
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
    // Stop reading, so that the CLI exits without waiting for another key press.
    if (hasInput) stdin.destroy()
  }
}
