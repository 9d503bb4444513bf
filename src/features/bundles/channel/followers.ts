/**
 * Gives each channel a loop of its own, so that a slow download or a waiting canary delays no other
 * channel. It also deletes the downloads that this manager no longer needs.
 */
import { join } from 'node:path'
import type { Duplex } from 'node:stream'
import type { BaseComponents } from '../../../base/components.ts'
import { rejectOnAbort } from '../../../base/deadline.ts'
import type { SwarmMember } from '../../../cluster/member.ts'
import type { Caller } from '../../../http/callers.ts'
import type { LoopBody, LoopHandle } from '../../../store/loops/loop.ts'
import type { Channel } from '../../../store/tables/channels.ts'
import type { Activities } from '../methods.ts'
import { deleteExcept } from './download.ts'
import type { Follower } from './follower.ts'
import { removeTree } from '../../../host/files/tree-removal.ts'
import type { DiskSpace } from '../../../host/reclaimer.ts'

interface Components extends BaseComponents {
  readonly member: SwarmMember
  readonly diskSpace: DiskSpace
  readonly directory: string
  /** Resolves once the API is listening. */
  readonly listening: Promise<(caller: Caller) => Duplex>
}

export class Followers implements LoopBody {
  readonly #components: Components
  /** By the index at which the channel was created, because a name can be followed again. */
  readonly #loops = new Map<
    number,
    { readonly id: string; readonly handle: LoopHandle<Follower> }
  >()

  constructor(components: Components) {
    this.#components = components
  }

  activities(): Activities {
    return Object.fromEntries(
      this.#loops
        .values()
        .flatMap(({ id, handle: { body } }) => (body ? [[id, body.activity]] : [])),
    )
  }

  async pass(): Promise<void> {
    const { member, directory } = this.#components
    const { store, raft, nodeId } = member
    for (const [key, { id, handle }] of this.#loops) {
      if (store.get('channels', id)?.meta.createdVersion === key) continue
      await handle[Symbol.asyncDispose]()
      this.#loops.delete(key)
    }
    const channels = store.list('channels')
    await deleteExcept(directory, (name) => channels.some(({ id }) => id === name))
    if (channels.length === 0 || (raft.leader ?? nodeId) !== nodeId) await removeTree(directory)
    for (const channel of channels) {
      const key = channel.meta.createdVersion
      if (!this.#loops.has(key))
        this.#loops.set(key, { id: channel.id, handle: this.#add(channel) })
    }
  }

  async stop(): Promise<void> {
    const { member, directory } = this.#components
    await Promise.all(
      this.#loops.values().map(async ({ handle }) => await handle[Symbol.asyncDispose]()),
    )
    if (member.store.list('channels').length === 0) await removeTree(directory)
  }

  #add({ id, spec: { Name: name } }: Channel): LoopHandle<Follower> {
    const { listening, directory, ...shared } = this.#components
    return shared.member.loops.add({
      name: `channel ${name}`,
      runsOn: 'leader',
      wakesOn: (change) => change.table === 'channels' && change.id === id,
      backoff: { minMs: 1_000, maxMs: 60_000 },
      async load({ signal }) {
        const { Follower } = await import('./follower.ts')
        const connect = await rejectOnAbort(signal, listening)
        return new Follower({ ...shared, signal, connect, directory: join(directory, id) }, name)
      },
    })
  }
}
