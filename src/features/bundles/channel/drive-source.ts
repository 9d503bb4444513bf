/** Reads a channel from a directory on any manager, because a drive may not be in the leader. */
import { constants, open } from 'node:fs/promises'
import { join } from 'node:path'
import { at } from '../../../base/assert.ts'
import type { Clock } from '../../../base/clock.ts'
import { deadline, rejectOnAbort } from '../../../base/deadline.ts'
import { SwarmError, hasErrno, isSwarmError, systemErrorCode } from '../../../base/errors.ts'
import type { RequestOf, ResponseOf } from '../../../base/mesh-method.ts'
import type { SwarmMember } from '../../../cluster/member.ts'
import type { Node } from '../../../store/tables/nodes.ts'
import { READ_METHOD } from '../methods.ts'
import { INDEX_NAME, type ChannelIndex } from './channel-index.ts'
import { Setback } from './setback.ts'
import { collectIndex, type Piece, type Source } from './source.ts'

/** Small enough not to delay the other messages between managers. */
const PIECE_BYTES = 256 * 1024
const PIECE_TIMEOUT_MS = 30_000

type Request = RequestOf<typeof READ_METHOD>
type Response = ResponseOf<typeof READ_METHOD>

/** Symbolic links are not followed, because anyone may have prepared the drive. */
export async function readPiece({ directory, name, offset }: Request): Promise<Response> {
  const path = join(directory, name)
  try {
    // Opening a FIFO would block.
    await using file = await open(path, constants.O_NOFOLLOW | constants.O_NONBLOCK)
    const stats = await file.stat()
    if (!stats.isFile()) return undefined
    const { buffer, bytesRead } = await file.read(Buffer.alloc(PIECE_BYTES), { position: offset })
    return { data: buffer.subarray(0, bytesRead), sizeBytes: stats.size }
  } catch (error) {
    if (hasErrno(error, 'ENOENT', 'ENOTDIR')) return undefined
    const code = systemErrorCode(error)
    throw code === undefined ? error : new SwarmError('UNAVAILABLE', `cannot be read (${code})`)
  }
}

interface Components {
  readonly clock: Clock
  readonly member: Pick<SwarmMember, 'nodeId' | 'store' | 'mesh'>
}

export class DriveSource implements Source {
  readonly #components: Components
  readonly #directory: string
  /** The managers that have the directory, starting with the one that has the newest version. */
  #holders: readonly Node[] = []

  constructor(components: Components, directory: string) {
    this.#components = components
    this.#directory = directory
  }

  async index(signal: AbortSignal): Promise<ChannelIndex> {
    const { store, nodeId } = this.#components.member
    const managers = store
      .list('nodes')
      .filter(({ spec, status }) => spec.Role === 'manager' && status.state !== 'down')
      .toSorted((a, b) => Number(b.id === nodeId) - Number(a.id === nodeId))
    const reasons: string[] = []
    const answers = await Promise.all(
      managers.map(async (node) => {
        try {
          return [{ node, index: await collectIndex(this.#pieces(node, INDEX_NAME, 0, signal)) }]
        } catch (error) {
          if (!(error instanceof Setback)) throw error
          if (error.kind !== 'missing') reasons.push(error.message)
          return []
        }
      }),
    )
    const found = answers.flat().toSorted((a, b) => versionOf(b.index) - versionOf(a.index))
    this.#holders = found.map(({ node }) => node)
    if (found.length > 0) return at(found, 0).index
    const absence = `no manager has ${join(this.#directory, INDEX_NAME)}; mount the drive on one`
    throw new Setback('unreachable', reasons[0] ?? absence)
  }

  read(name: string, offset: number, signal: AbortSignal): AsyncIterable<Piece> {
    return this.#pieces(at(this.#holders, 0), name, offset, signal)
  }

  async *#pieces(
    node: Node,
    name: string,
    from: number,
    signal: AbortSignal,
  ): AsyncGenerator<Piece> {
    const subject = `${name} on ${node.description.hostname}`
    for (let offset = from; ;) {
      const request = { directory: this.#directory, name, offset }
      const piece = await this.#ask(node.id, request, signal).catch((error: unknown) => {
        signal.throwIfAborted()
        throw isSwarmError(error)
          ? new Setback('unreachable', `${subject}: ${error.message}`)
          : error
      })
      if (piece === undefined) throw new Setback('missing', `${subject}: there is no such file`)
      yield { offset, data: piece.data }
      offset += piece.data.length
      if (piece.data.length === 0 || offset >= piece.sizeBytes) return
    }
  }

  async #ask(id: string, request: Request, signal: AbortSignal): Promise<Response> {
    const { clock, member } = this.#components
    if (id !== member.nodeId)
      return await member.mesh.request(id, READ_METHOD, request, {
        signal,
        timeoutMs: PIECE_TIMEOUT_MS,
      })
    // A network file system can hang.
    using limit = deadline(clock, PIECE_TIMEOUT_MS, 'the drive', signal)
    return await rejectOnAbort(limit.signal, readPiece(request))
  }
}

function versionOf({ editions }: ChannelIndex): number {
  return at(editions, 0).full.version
}
