/** Connects a terminal to a command in a container. Closing the connection hangs up the command. */
import type { Terminal } from '@xterm/xterm'
import type { Api } from '../api/api.ts'
import { boundedWriter } from './bounded-writer.ts'

export type ShellEnd =
  | { readonly type: 'exited'; readonly exitCode: number }
  | { readonly type: 'not-found' }
  | { readonly type: 'failed'; readonly message: string }

interface ShellOptions {
  readonly containerId: string
  readonly command: readonly string[]
  readonly onEnd: (end: ShellEnd) => void
}

const EXIT_CODE_NOT_FOUND = 127
/** A paste is sent in pieces, because the server limits the size of a message. */
const MESSAGE_BYTES_MAX = 16 * 1024

/** Returns a function that disconnects. */
export function connectShell(api: Api, terminal: Terminal, options: ShellOptions): () => void {
  const size = () => ({ rows: terminal.rows, columns: terminal.cols })
  const query = new URLSearchParams([
    ...options.command.map((word) => ['command', word]),
    ...Object.entries(size()).map(([name, value]) => [name, String(value)]),
  ])
  const socket = api.openSocket(`/shell/${encodeURIComponent(options.containerId)}?${query}`)
  const listening = new AbortController()
  const { signal } = listening
  let hasInput = false
  const send = (message: string | Uint8Array<ArrayBuffer>): void => {
    if (socket.readyState === WebSocket.OPEN) socket.send(message)
    else socket.addEventListener('open', () => socket.send(message), { signal })
  }
  const type = (bytes: Uint8Array<ArrayBuffer>): void => {
    hasInput = true
    for (let start = 0; start < bytes.length; start += MESSAGE_BYTES_MAX) {
      send(bytes.subarray(start, start + MESSAGE_BYTES_MAX))
    }
  }
  const subscriptions = [
    terminal.onData((text) => type(new TextEncoder().encode(text))),
    terminal.onBinary((text) => type(Uint8Array.from(text, (byte) => byte.charCodeAt(0)))),
    terminal.onResize(() => send(JSON.stringify(size()))),
  ]
  const disconnect = (): void => {
    listening.abort()
    for (const subscription of subscriptions) subscription.dispose()
    socket.close()
  }
  const end = (result: ShellEnd): void => {
    disconnect()
    options.onEnd(result)
  }
  const write = boundedWriter(terminal)
  const onMessage = ({ data }: MessageEvent<string | ArrayBuffer>): void =>
    typeof data === 'string' ? end(parseEnd(data, hasInput)) : write(new Uint8Array(data))
  const onClose = (): void => end({ type: 'failed', message: 'The connection was lost.' })
  socket.addEventListener('message', onMessage, { signal })
  socket.addEventListener('close', onClose, { signal })
  return disconnect
}

function parseEnd(text: string, hasInput: boolean): ShellEnd {
  const { exitCode, message = '' } = JSON.parse(text) as { exitCode?: number; message?: string }
  if (exitCode === undefined) return { type: 'failed', message }
  // A shell also exits with this code if the last command that the user typed was not found.
  if (exitCode === EXIT_CODE_NOT_FOUND && !hasInput) return { type: 'not-found' }
  return { type: 'exited', exitCode }
}
