/**
 * Raft's transport over the mesh. Messages use the dedicated Raft stream. Each snapshot gets its
 * own stream, so that no heartbeat is queued behind it. Server IDs are node IDs.
 *
 * The messages for one peer are batched into frames of at most 64 KiB, and a heartbeat queued on a
 * congested stream is replaced by a newer one. Frames to distant members, which usually have low
 * bandwidth, are compressed. Dropping a frame is safe because Raft resends anything unacknowledged.
 */
import { zstdCompressSync, zstdDecompressSync } from 'node:zlib'
import { assert } from '../../base/assert.ts'
import { whenAborted } from '../../base/deadline.ts'
import { errorText, SwarmError } from '../../base/errors.ts'
import type { Logger } from '../../base/log.ts'
import type { AppendRequest, Message } from '../../raft/core/message.ts'
import {
  decodeMessages,
  decodeTransferHeader,
  encodeMessages,
  encodeTransferHeader,
} from '../../raft/runtime/wire/codec.ts'
import type { Line, SnapshotTransfer, Transport } from '../../raft/runtime/interfaces.ts'
import type { TransportHandler } from '../../raft/runtime/interfaces.ts'
import type { RaftLane } from './raft-lane.ts'
import type { Duplex, Mesh } from '../interfaces.ts'
import { RAFT_FRAME_BYTES_MAX } from '../links/session.ts'
import { RELAY_FIRST_BYTE, type SiteRelay } from './site-relay.ts'
import { bytes as bytesSchema, meshStream } from '../../base/mesh-method.ts'

/** As with every Raft message, the receiving handler decides whether the sender may lead. */
const SNAPSHOT_STREAM = meshStream({
  name: 'raft.snapshot',
  callers: 'members',
  header: bytesSchema,
})
/** Maximum size of a frame that batches several messages. */
const RAFT_BATCH_BYTES_MAX = 64 * 1024
/**
 * Timeout for a peer to accept a snapshot stream. The caller's signal limits the whole transfer.
 */
const SNAPSHOT_OPEN_TIMEOUT_MS = 5_000

/** Minimum size of a frame that is worth compressing. */
const COMPRESS_BYTES_MIN = 512
/**
 * First byte of zstd's magic number. No Raft frame starts with it (`raft/runtime/wire/codec.ts`).
 */
const ZSTD_FIRST_BYTE = 0x28

/** Size of the big-endian offset that the receiver sends first on a snapshot stream. */
const OFFSET_BYTES = 8

/** Generous estimates of the encoding overhead of a message and of an entry. */
const MESSAGE_OVERHEAD_BYTES = 128
const ENTRY_OVERHEAD_BYTES = 24

interface RaftTransportComponents {
  readonly mesh: Pick<Mesh, 'openStream' | 'handleStream'> & { readonly raft: RaftLane }
  readonly log: Logger
  /** Without a site relay, every member is sent every append directly. */
  readonly relay?: SiteRelay
}

/** Carries Raft's messages between the members of the mesh. */
export class RaftTransport implements Transport {
  readonly #mesh: RaftTransportComponents['mesh']
  readonly #log: Logger
  readonly #relay: SiteRelay | undefined
  #handler: TransportHandler | undefined
  #status: 'new' | 'started' | 'closed' = 'new'

  constructor(components: RaftTransportComponents) {
    this.#mesh = components.mesh
    this.#relay = components.relay
    this.#log = components.log.child({ component: 'raft-transport' })
  }

  start(handler: TransportHandler): void {
    assert(this.#status === 'new', 'a raft transport can only be started once')
    this.#status = 'started'
    this.#handler = handler
    this.#relay?.start((from, message) => this.#handler?.onMessage(from, message))
    this.#mesh.raft.setReceiver({
      onFrame: (from, body) => this.#onFrame(from, body),
      onLost: (peer, reason) => handler.onUnreachable(peer, reason),
    })
    this.#mesh.handleStream(SNAPSHOT_STREAM, (header, stream) => this.#onSnapshot(header, stream))
  }

  send(to: string, messages: readonly Message[]): void {
    if (this.#status !== 'started') return
    let batch: Message[] = []
    let batchBytes = 0
    for (const message of messages) {
      const bytes = estimateSize(message)
      if (isHeartbeat(message)) {
        this.#mesh.raft.sendLatest(to, message.type, encodeMessages([message]))
        continue
      }
      const relayFrame = this.#relay?.frameFor(to, message)
      if (
        batch.length > 0 &&
        (relayFrame !== undefined || batchBytes + bytes > RAFT_BATCH_BYTES_MAX)
      ) {
        this.#sendBatch(to, batch)
        batch = []
        batchBytes = 0
      }
      if (relayFrame !== undefined) {
        this.#mesh.raft.send(to, compress(relayFrame))
        continue
      }
      addToBatch(batch, message)
      batchBytes += bytes
    }
    if (batch.length > 0) this.#sendBatch(to, batch)
  }

  async sendSnapshot(
    to: string,
    transfer: SnapshotTransfer,
    options: { readonly signal: AbortSignal },
  ): Promise<void> {
    const header = encodeTransferHeader(transfer)
    const stream = await this.#mesh.openStream(to, SNAPSHOT_STREAM, header, {
      timeoutMs: SNAPSHOT_OPEN_TIMEOUT_MS,
      signal: options.signal,
    })
    const abort = (): void =>
      stream.abort(new SwarmError('ABORTED', `snapshot to node ${to}: aborted`))
    using held = new DisposableStack()
    held.use(whenAborted(options.signal, abort))
    try {
      const responses = stream.source[Symbol.asyncIterator]()
      const offset = await readOffset(responses)
      if (offset !== undefined) {
        for await (const chunk of transfer.read(offset)) await stream.write(chunk)
      }
      await stream.end()
      if (offset !== undefined) await waitUntilStored(responses)
    } catch (error) {
      stream.abort(error instanceof Error ? error : new Error(errorText(error)))
      throw error
    }
  }

  line(peer: string): Line | undefined {
    return this.#mesh.raft.lineOf(peer)
  }

  close(): Promise<void> {
    if (this.#status === 'started') this.#mesh.raft.setReceiver(undefined)
    this.#status = 'closed'
    this.#relay?.close()
    this.#handler = undefined
    return Promise.resolve()
  }

  #sendBatch(to: string, messages: readonly Message[]): void {
    const plain = encodeMessages(messages)
    const frame = this.#mesh.raft.shouldCompress(to) ? compress(plain) : plain
    if (frame.length > RAFT_FRAME_BYTES_MAX) {
      this.#log.error({ to, sizeBytes: frame.length }, 'raft message is too large and was dropped')
      return
    }
    this.#mesh.raft.send(to, frame)
  }

  #onFrame(from: string, body: Uint8Array): void {
    // Entries stay in the log, so copy the frame to avoid keeping the socket's buffers alive.
    const frame = decompress(body)
    if (this.#relay !== undefined && frame[0] === RELAY_FIRST_BYTE) {
      this.#relay.onFrame(from, frame)
      return
    }
    const receiver = this.#relay ?? this.#handler
    for (const message of decodeMessages(frame)) receiver?.onMessage(from, message)
  }

  async #onSnapshot(header: Uint8Array, stream: Duplex): Promise<void> {
    const handler = this.#handler
    if (handler === undefined) {
      throw new SwarmError('SHUTTING_DOWN', 'raft: this node cannot receive a snapshot now')
    }
    const offer = decodeTransferHeader(header)
    await handler.onSnapshot(stream.nodeId, {
      ...offer,
      read: (offset) => readContent(stream, offset),
    })
  }
}

/**
 * Reads the offset at which the receiver wants the content to start. Returns undefined if the
 * receiver closes its side immediately because it needs nothing.
 */
async function readOffset(responses: AsyncIterator<Uint8Array>): Promise<number | undefined> {
  let bytes = new Uint8Array()
  while (bytes.length < OFFSET_BYTES) {
    const step = await responses.next()
    if (step.done === true) break
    bytes = Buffer.concat([bytes, step.value])
  }
  if (bytes.length === 0) return undefined
  if (bytes.length !== OFFSET_BYTES) throw new SwarmError('INTERNAL', 'snapshot: malformed offset')
  return Number(new DataView(bytes.buffer, bytes.byteOffset).getBigUint64(0))
}

/**
 * Waits for the receiver to close its side, which means that the snapshot is stored. On failure,
 * the receiver resets the stream instead.
 */
async function waitUntilStored(responses: AsyncIterator<Uint8Array>): Promise<void> {
  const step = await responses.next()
  if (step.done === true) return
  throw new SwarmError('INTERNAL', `snapshot: received ${step.value.length} unexpected bytes`)
}

/**
 * Requests the snapshot's content from `offset` onwards.
 * @yields the chunks as they arrive
 */
async function* readContent(stream: Duplex, offset: number): AsyncGenerator<Uint8Array> {
  const body = new Uint8Array(OFFSET_BYTES)
  new DataView(body.buffer).setBigUint64(0, BigInt(offset))
  await stream.write(body)
  yield* stream.source
}

/** Compresses the frame, unless that would not make it smaller. */
function compress(frame: Uint8Array): Uint8Array {
  if (frame.length < COMPRESS_BYTES_MIN) return frame
  const compressed = zstdCompressSync(frame)
  return compressed.length < frame.length ? compressed : frame
}

/**
 * Decompresses the frame if necessary. Always copies, because zlib also returns a view of a larger
 * buffer.
 * @throws INVALID_ARGUMENT
 */
function decompress(body: Uint8Array): Uint8Array {
  if (body[0] !== ZSTD_FIRST_BYTE) return new Uint8Array(body)
  try {
    return new Uint8Array(zstdDecompressSync(body, { maxOutputLength: RAFT_FRAME_BYTES_MAX }))
  } catch (cause) {
    throw new SwarmError('INVALID_ARGUMENT', 'raft frame: corrupt compressed data', { cause })
  }
}

/** Joins an append to the one that it continues, so that the follower responds only once. */
function addToBatch(batch: Message[], next: Message): void {
  const last = batch.at(-1)
  if (last?.type === 'app' && next.type === 'app' && continues(next, last)) {
    const entries = last.entries.concat(next.entries)
    batch[batch.length - 1] = { ...last, entries, commit: Math.max(last.commit, next.commit) }
  } else batch.push(next)
}

function continues(next: AppendRequest, last: AppendRequest): boolean {
  return next.term === last.term && next.index === last.index + last.entries.length
}

function isHeartbeat(message: Message): boolean {
  return message.type === 'heartbeat' || message.type === 'heartbeatResp'
}

function estimateSize(message: Message): number {
  if (message.type !== 'app' && message.type !== 'prop') return MESSAGE_OVERHEAD_BYTES
  let size = MESSAGE_OVERHEAD_BYTES
  for (const entry of message.entries) size += ENTRY_OVERHEAD_BYTES + entry.data.length
  return size
}
