/** Computes and applies incremental changes to a set of virtual servers. */
import { assert } from '../../base/assert.ts'
import type { ServerChange, VirtualServer } from '../interfaces.ts'

/** Returns the change from `current` to `desired`. Servers are compared by object identity. */
export function diffServers(
  current: ReadonlyMap<string, VirtualServer>,
  desired: readonly VirtualServer[],
): ServerChange {
  const ids = new Set(desired.map(({ id }) => id))
  assert(ids.size === desired.length, 'a virtual server is listed twice')
  return {
    set: desired.filter((server) => current.get(server.id) !== server),
    removed: [...current.keys()].filter((id) => !ids.has(id)),
  }
}

/** Returns the change that produced `current`, given the previous value of each affected ID. */
export function changeSince(
  before: ReadonlyMap<string, VirtualServer | undefined>,
  current: ReadonlyMap<string, VirtualServer>,
): ServerChange {
  const set: VirtualServer[] = []
  const removed: string[] = []
  for (const [id, old] of before) {
    const server = current.get(id)
    // A server that was added and removed again is not part of the change.
    if (server === old) continue
    if (server === undefined) removed.push(id)
    else set.push(server)
  }
  return { set, removed }
}

/** Applies a change to `current` and returns the previous value of each affected ID. */
export function applyChange(
  current: Map<string, VirtualServer>,
  { set, removed }: ServerChange,
): Map<string, VirtualServer | undefined> {
  const before = new Map<string, VirtualServer | undefined>()
  for (const id of removed) {
    before.set(id, current.get(id))
    current.delete(id)
  }
  for (const server of set) {
    assert(!before.has(server.id), `virtual server ${server.id} is listed twice`)
    before.set(server.id, current.get(server.id))
    current.set(server.id, server)
  }
  return before
}
