/** The FIFOs through which a shim passes the standard streams of a process. */
import { constants, openSync } from 'node:fs'
import { Socket } from 'node:net'
import { join } from 'node:path'
import { runTool } from '../../host/run-command.ts'

/** A stream without a path is not connected. A terminal has no separate stderr. */
export interface StreamPaths {
  readonly stdin?: string
  readonly stdout: string
  readonly stderr?: string
}

export interface StreamOptions {
  readonly hasInput: boolean
  readonly hasTerminal: boolean
}

export function fifoPath(directory: string, stream: keyof StreamPaths): string {
  return join(directory, `${stream}.fifo`)
}

export async function createFifos(
  directory: string,
  { hasInput, hasTerminal }: StreamOptions,
): Promise<StreamPaths> {
  const paths = {
    ...(hasInput ? { stdin: fifoPath(directory, 'stdin') } : {}),
    stdout: fifoPath(directory, 'stdout'),
    ...(hasTerminal ? {} : { stderr: fifoPath(directory, 'stderr') }),
  }
  await runTool(['mkfifo', '-m', '600', ...Object.values(paths)])
  return paths
}

/** Opens a FIFO without waiting for its writer. The stream ends once a writer has come and gone. */
export function openReader(path: string): Socket {
  const fd = openSync(path, constants.O_RDONLY | constants.O_NONBLOCK)
  return new Socket({ fd, readable: true, writable: false })
}

/** Opens a FIFO without waiting for its reader. Destroy the stream to close it. */
export function openWriter(path: string): Socket {
  const fd = openSync(path, constants.O_RDWR | constants.O_NONBLOCK)
  return new Socket({ fd, readable: false, writable: true })
}
