/** Connects a terminal in the browser to a command in a container, like `skein exec -it`. */
import { addAbortSignal, type Duplex } from 'node:stream'
import * as z from 'zod'
import { ignoreStatus } from '../../../client/connection-errors.ts'
import { decode } from '../../../http/decode.ts'
import { SwarmError } from '../../../base/errors.ts'
import { ConnectionError, type ApiClient } from '../../../client/connection.ts'
import type { SessionRequest } from './api-proxy.ts'
import { parseMessage } from './messages.ts'
import type { Channel } from './web-sockets.ts'

/**
 * The API always has detach keys. Its default would hold back Ctrl-P, which shells use, and a
 * detached shell could not be attached again.
 */
const UNUSED_DETACH_KEYS = 'ctrl-^,ctrl-@,ctrl-^,ctrl-@'

const dimension = z.int().min(1).max(65_535)
const sizeSchema = z.object({ rows: dimension, columns: dimension })

type Size = z.output<typeof sizeSchema>

/** Resolves when the command has exited. */
export async function runShell(
  channel: Channel,
  { session, query, signal }: SessionRequest,
  container: string,
): Promise<{ readonly exitCode: number }> {
  const client = session.writer('exec')
  // Keep what the user types until the command has started.
  channel.socket.pause()
  const id = await createExec(client, container, query, signal)
  const connection = await client.openSession(`/exec/${id}/start`, {
    query: { hangUpOnEof: '1' },
    body: { Tty: true },
    signal,
  })
  const failed = new AbortController()
  const stopped = AbortSignal.any([signal, failed.signal])
  const resize = resizer(client, id, failed)
  channel.socket.on('message', (data: Buffer, isBinary) => {
    if (isBinary) type(channel, connection, data)
    else resize(data)
  })
  connection.on('drain', () => channel.socket.resume())
  channel.socket.resume()
  try {
    await channel.sendAll(addAbortSignal(stopped, connection), stopped)
  } catch (error) {
    stopped.throwIfAborted()
    throw error instanceof SwarmError ? error : client.toConnectionError(error as Error)
  } finally {
    connection.destroy()
  }
  const { ExitCode: exitCode } = (await client.get(`/exec/${id}/json`, {}, signal)) as {
    readonly ExitCode: number | null
  }
  if (exitCode !== null) return { exitCode }
  throw new ConnectionError('the connection was lost before the command finished')
}

async function createExec(
  client: ApiClient,
  container: string,
  query: URLSearchParams,
  signal: AbortSignal,
): Promise<string> {
  const { rows, columns } = decode(sizeSchema, {
    rows: Number(query.get('rows') ?? 24),
    columns: Number(query.get('columns') ?? 80),
  })
  const body = {
    Cmd: query.has('command') ? query.getAll('command') : ['sh'],
    Tty: true,
    ConsoleSize: [rows, columns],
    AttachStdin: true,
    AttachStdout: true,
    AttachStderr: true,
    DetachKeys: UNUSED_DETACH_KEYS,
  }
  const path = `/containers/${encodeURIComponent(container)}/exec`
  return ((await client.call('POST', path, { body, signal })) as { readonly Id: string }).Id
}

function type({ socket }: Channel, connection: Duplex, keys: Uint8Array): void {
  if (connection.writable && !connection.write(keys)) socket.pause()
}

/**
 * Returns the handler for resize messages. It makes one request at a time and skips outdated sizes,
 * because dragging a window's edge produces many.
 */
function resizer(client: ApiClient, id: string, failed: AbortController): (data: Buffer) => void {
  let latest: Buffer | undefined
  const send = async ({ rows, columns }: Size): Promise<void> => {
    const query = { h: String(rows), w: String(columns) }
    // The API refuses if the command has just exited, which the shell reports by itself.
    await client.call('POST', `/exec/${id}/resize`, { query }).catch(ignoreStatus())
  }
  const flush = async (data: Buffer): Promise<void> => {
    await send(parseMessage(sizeSchema, data))
    if (latest !== undefined && latest !== data) return flush(latest)
    latest = undefined
  }
  return (data) => {
    const isIdle = latest === undefined
    latest = data
    if (isIdle) flush(data).catch((error: unknown) => failed.abort(error))
  }
}
