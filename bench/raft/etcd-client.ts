/** The subset of etcd's v3 API that the benchmark needs, with hand-written Protobuf encoding. */
import type { Reply, Client } from './client.ts'
import { GrpcConnection } from './grpc-connection.ts'

const LENGTH_DELIMITED = 2

function encodeVarint(value: bigint): number[] {
  const bytes: number[] = []
  let remaining = value
  for (; remaining >= 0x80n; remaining >>= 7n) bytes.push(Number(remaining & 0x7fn) | 0x80)
  bytes.push(Number(remaining))
  return bytes
}

function bytesField(number: number, value: Uint8Array): Buffer {
  const prefix = [(number << 3) | LENGTH_DELIMITED, ...encodeVarint(BigInt(value.length))]
  return Buffer.concat([Buffer.from(prefix), value])
}

/** Decodes the varint and length-delimited fields of a message, keyed by field number. */
function decodeFields(message: Buffer): Map<number, bigint | Buffer> {
  const fields = new Map<number, bigint | Buffer>()
  let offset = 0
  const number = (): bigint => {
    let value = 0n
    for (let shift = 0n; ; shift += 7n) {
      const byte = message[offset] ?? 0
      offset += 1
      value |= BigInt(byte & 0x7f) << shift
      if (byte < 0x80) return value
    }
  }
  while (offset < message.length) {
    const tag = Number(number())
    if ((tag & 7) !== LENGTH_DELIMITED) fields.set(tag >> 3, number())
    else {
      const end = Number(number()) + offset
      fields.set(tag >> 3, message.subarray(offset, end))
      offset = end
    }
  }
  return fields
}

/** A member's own ID and the ID of its leader. */
export interface EtcdStatus {
  readonly member: bigint
  readonly leader: bigint
}

/** A connection to one member. */
export class EtcdClient implements Client {
  readonly #connection: GrpcConnection

  constructor(port: number) {
    this.#connection = new GrpcConnection(port)
  }

  put(key: Uint8Array, value: Uint8Array, done: (reply: Reply) => void): void {
    const request = Buffer.concat([bytesField(1, key), bytesField(2, value)])
    this.#call('/etcdserverpb.KV/Put', request, done)
  }

  get(key: Uint8Array, done: (reply: Reply) => void): void {
    this.#call('/etcdserverpb.KV/Range', bytesField(1, key), done)
  }

  status(done: (status: EtcdStatus | undefined) => void): void {
    this.#call('/etcdserverpb.Maintenance/Status', new Uint8Array(), ({ content }) => {
      if (content === undefined) return done(undefined)
      const status = decodeFields(content)
      const header = status.get(1)
      const member = header instanceof Buffer ? decodeFields(header).get(2) : undefined
      const leader = status.get(4)
      if (typeof member !== 'bigint') return done(undefined)
      return done({ member, leader: typeof leader === 'bigint' ? leader : 0n })
    })
  }

  /** Transfers leadership to the member `target`. The connected member must be the leader. */
  moveLeader(target: bigint, done: (reply: Reply) => void): void {
    const request = Buffer.from([1 << 3, ...encodeVarint(target)])
    this.#call('/etcdserverpb.Maintenance/MoveLeader', request, done)
  }

  close(): void {
    this.#connection.close()
  }

  #call(path: string, request: Uint8Array, done: (reply: Reply) => void): void {
    this.#connection.call(path, request, (content) => {
      if (content === undefined) done({ ok: false })
      else done({ ok: true, content })
    })
  }
}
