/** What leads from known virtual servers to wanted ones. Pure. */
import { assert } from '../../base/assert.ts'
import type { ServerChange, VirtualServer } from '../ports.ts'

/** The change from `known`, by id, to `wanted`. A server that is the same object did not change. */
export function changeTo(
  known: ReadonlyMap<string, VirtualServer>,
  wanted: readonly VirtualServer[],
): ServerChange {
  const ids = new Set(wanted.map(({ id }) => id))
  assert(ids.size === wanted.length, 'a virtual server is listed twice')
  return {
    set: wanted.filter((server) => known.get(server.id) !== server),
    removed: [...known.keys()].filter((id) => !ids.has(id)),
  }
}

/** The change that led to `known`, from what was known `before` under each id that it may name. */
export function changeSince(
  before: ReadonlyMap<string, VirtualServer | undefined>,
  known: ReadonlyMap<string, VirtualServer>,
): ServerChange {
  const set: VirtualServer[] = []
  const removed: string[] = []
  for (const [id, old] of before) {
    const server = known.get(id)
    // What came and went in between was never known.
    if (server === old) continue
    if (server === undefined) removed.push(id)
    else set.push(server)
  }
  return { set, removed }
}

/** Takes a change over; what was known before under each id that it names. */
export function takeOver(
  known: Map<string, VirtualServer>,
  { set, removed }: ServerChange,
): Map<string, VirtualServer | undefined> {
  const before = new Map<string, VirtualServer | undefined>()
  for (const id of removed) {
    before.set(id, known.get(id))
    known.delete(id)
  }
  for (const server of set) {
    assert(!before.has(server.id), `virtual server ${server.id} is listed twice`)
    before.set(server.id, known.get(server.id))
    known.set(server.id, server)
  }
  return before
}
