/**
 * Calls a task's shim directly, as containerd does. A shim outlives containerd and leaves its
 * address in its bundle. Source: ttrpc `PROTOCOL.md`, containerd `core/runtime/v2/README.md`.
 */
import { createConnection, type Socket } from 'node:net'
import { join } from 'node:path'
import * as z from 'zod'
import { rejectOnAbort } from '../../base/deadline.ts'
import { SwarmError } from '../../base/errors.ts'
import { readJsonFile, readTextFile } from '../../base/json-file.ts'
import { statusError } from './call-status.ts'
import { decode, encode } from './messages.ts'

/** A frame starts with its length, its stream, its type and flags. */
const HEADER_BYTES = 10
const FIRST_STREAM = 1
const REQUEST_FRAME = 1

/** containerd 2 stores this as `bootstrap.json`. Earlier releases store only the address. */
const bootstrapSchema = z.object({ version: z.number(), address: z.string(), protocol: z.string() })

interface ShimCall {
  readonly namespace: string
  readonly method: string
  readonly payload: Uint8Array
}

interface TtrpcResponse {
  readonly status?: { readonly code?: number; readonly message?: string }
  readonly payload?: Uint8Array
}

/** @throws UNAVAILABLE, the shim's error, or the signal's reason */
export async function callShim(
  bundle: string,
  { namespace, method, payload }: ShimCall,
  signal: AbortSignal,
): Promise<Uint8Array> {
  const { path, service } = await findShim(bundle)
  const metadata = [{ key: 'containerd-namespace-ttrpc', value: namespace }]
  const request = encode('TtrpcRequest', { service, method, payload, metadata })
  const header = Buffer.alloc(HEADER_BYTES)
  header.writeUInt32BE(request.length, 0)
  header.writeUInt32BE(FIRST_STREAM, 4)
  header.writeUInt8(REQUEST_FRAME, 8)
  const socket = createConnection(path)
  try {
    socket.write(Buffer.concat([header, request]))
    const frame = await rejectOnAbort(signal, readFrame(socket))
    const response = decode<TtrpcResponse>('TtrpcResponse', frame)
    const { code = 0, message = '' } = response.status ?? {}
    if (code !== 0) throw statusError(code, message)
    return response.payload ?? new Uint8Array()
  } finally {
    socket.destroy()
  }
}

async function findShim(bundle: string): Promise<{ path: string; service: string }> {
  const { data } = bootstrapSchema.safeParse(await readJsonFile(join(bundle, 'bootstrap.json')))
  const address = data?.address ?? (await readTextFile(join(bundle, 'address'))) ?? ''
  const path = /^unix:\/\/(\/.*)/.exec(address)?.[1]
  if (path === undefined || data?.protocol === 'grpc') {
    throw new SwarmError('UNAVAILABLE', `no shim has left a usable address in ${bundle}`)
  }
  return { path, service: `containerd.task.v${Math.max(2, data?.version ?? 2)}.Task` }
}

function readFrame(socket: Socket): Promise<Uint8Array> {
  return new Promise((resolve, reject) => {
    let received = Buffer.alloc(0)
    const fail = (cause?: unknown): void =>
      reject(new SwarmError('UNAVAILABLE', 'the shim does not answer', { cause }))
    socket.on('error', fail).on('close', () => fail())
    socket.on('data', (chunk: Buffer) => {
      received = Buffer.concat([received, chunk])
      if (received.length < HEADER_BYTES) return
      const end = HEADER_BYTES + received.readUInt32BE(0)
      if (received.length >= end) resolve(received.subarray(HEADER_BYTES, end))
    })
  })
}
