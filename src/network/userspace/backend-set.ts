/**
 * Holds the backends of one virtual server and picks the next one.
 *
 * Invariants:
 * - A backend that `update` omits is never picked again, and all its users (dials, connections and
 *   UDP sessions) are aborted during that call. A backend with weight 0 is not picked but keeps its
 *   users.
 * - A backend that could not be dialled gets a brief cooldown. It is avoided while others are
 *   available, but still tried if no other is left, so one failure never closes a port.
 * - With affinity, a client gets the same backend on every node (`affinity.ts`). While that backend
 *   cannot be dialled, all of the client's connections go to the backend in the next slot of the
 *   affinity table.
 *
 * Source: nginx's smooth weighted round robin (commit 52327e0627), IPVS `rr` and `wlc`.
 */
import { assert, at } from '../../base/assert.ts'
import type { Clock } from '../../base/clock.ts'
import type { Random } from '../../base/random.ts'
import { SwarmError } from '../../base/errors.ts'
import { affinityTable, clientSlot } from '../servers/affinity.ts'
import type { Backend, VirtualServer } from '../interfaces.ts'

/** How the next backend is chosen. */
export type Scheduling = 'round-robin' | 'least-connections'

/**
 * Range of the random tie-breaking rank, which keeps nodes from all starting with the same backend.
 */
const RANK_RANGE = 2 ** 32

/** Placeholder address for a client that has disconnected, for which any backend will do. */
const NO_ADDRESS = '0.0.0.0'

/** A client. Its address is read only when needed, because that takes a system call. */
interface Client {
  /** Undefined if the client has already disconnected. */
  readonly remoteAddress?: string | undefined
}

/** A user of a backend: a dial, a connection or a UDP session. */
export interface BackendUser {
  /** Called when the backend is removed. */
  abort(reason: Error): void
}

/** A backend in the set. */
export interface BackendEntry {
  readonly key: string
  /** The latest version of the backend, whose weight can change. */
  readonly backend: Backend
  /** The current users, which are aborted when the backend is removed. */
  readonly users: Set<BackendUser>
}

interface EntryState extends BackendEntry {
  backend: Backend
  /** The current weight in smooth round robin. The highest is picked next. */
  current: number
  readonly rank: number
  /** Monotonic time until which the backend is avoided. */
  cooldownUntilMs: number
}

/** The backends of one virtual server. */
export class BackendSet {
  readonly #components: { readonly clock: Clock; readonly random: Random }
  readonly #options: { readonly scheduling: Scheduling; readonly cooldownMs: number }
  /** Sorted by rank. */
  #entries: EntryState[] = []
  /** The table that maps clients to backends, if affinity is enabled. */
  #affinity: Affinity | undefined

  constructor(
    components: { readonly clock: Clock; readonly random: Random },
    options: { readonly scheduling: Scheduling; readonly cooldownMs: number },
  ) {
    this.#components = components
    this.#options = options
  }

  /** Replaces the backends. The users of removed backends are aborted before this returns. */
  update({ backends, scheduler }: Pick<VirtualServer, 'backends' | 'scheduler'>): void {
    const previous = new Map(this.#entries.map((entry) => [entry.key, entry]))
    const desired = new Map(backends.map((backend) => [backendKey(backend), backend]))
    assert(desired.size === backends.length, 'a backend is listed twice')
    this.#entries = [...desired]
      .map(([key, backend]) => previous.get(key) ?? this.#newEntry(key, backend))
      .toSorted((a, b) => a.rank - b.rank)
    for (const entry of this.#entries) entry.backend = desired.get(entry.key) ?? entry.backend
    this.#affinity = scheduler === 'mh' ? buildAffinity(this.#entries, this.#affinity) : undefined
    // Do this last, because an aborted user may immediately pick another backend.
    for (const entry of previous.values()) if (!desired.has(entry.key)) abortUsers(entry)
  }

  /** Picks a backend that is not in `tried`. Returns undefined if there is none. */
  pick(tried: ReadonlySet<string>, client: Client): BackendEntry | undefined {
    const nowMs = this.#components.clock.monotonicMs()
    const untried = this.#entries.filter(
      (entry) => entry.backend.weight > 0 && !tried.has(entry.key),
    )
    const available = untried.filter((entry) => entry.cooldownUntilMs <= nowMs)
    const candidates = available.length > 0 ? available : untried
    if (this.#affinity !== undefined) return pickByAffinity(this.#affinity, candidates, client)
    const narrowed =
      this.#options.scheduling === 'least-connections' ? leastLoaded(candidates) : candidates
    return nextRoundRobin(narrowed)
  }

  /** Avoids a backend for a short time, because it could not be dialled. */
  startCooldown(entry: BackendEntry): void {
    const state = this.#entries.find((candidate) => candidate === entry)
    if (state === undefined) return
    state.cooldownUntilMs = this.#components.clock.monotonicMs() + this.#options.cooldownMs
  }

  #newEntry(key: string, backend: Backend): EntryState {
    const rank = this.#components.random.integer(RANK_RANGE)
    return { key, backend, users: new Set(), current: 0, rank, cooldownUntilMs: -Infinity }
  }
}

/** Maps clients to backends. */
interface Affinity {
  /** IDs of the serving tasks. */
  readonly names: readonly string[]
  /** The index into `names` for each hash slot. */
  readonly table: readonly number[]
}

/** Builds the affinity table, reusing `previous` if the same tasks are serving. */
function buildAffinity(entries: readonly EntryState[], previous: Affinity | undefined): Affinity {
  const serving = entries.filter(({ backend }) => backend.weight > 0)
  const names = serving.map(({ backend }) => backend.taskId).toSorted()
  if (previous !== undefined && names.join(' ') === previous.names.join(' ')) return previous
  return { names, table: names.length === 0 ? [] : affinityTable(names) }
}

/**
 * Returns the backend in the client's hash slot or, if that backend is not a candidate, the first
 * candidate in the following slots.
 */
function pickByAffinity(
  { names, table }: Affinity,
  candidates: readonly EntryState[],
  { remoteAddress = NO_ADDRESS }: Client,
): EntryState | undefined {
  if (candidates.length === 0) return undefined
  const byName = new Map(candidates.map((entry) => [entry.backend.taskId, entry]))
  const first = clientSlot(remoteAddress, table.length)
  for (let step = 0; step < table.length; step += 1) {
    const found = byName.get(at(names, at(table, (first + step) % table.length)))
    if (found !== undefined) return found
  }
  return undefined
}

/**
 * Returns the key that identifies a backend. A task that moves to another port counts as a
 * different backend.
 */
function backendKey(backend: Backend): string {
  return `${backend.taskId} ${backend.address}:${backend.port}`
}

function abortUsers(entry: BackendEntry): void {
  const { taskId } = entry.backend
  const reason = new SwarmError('ABORTED', `task ${taskId}: no longer a backend`)
  for (const user of entry.users) user.abort(reason)
}

function leastLoaded(entries: readonly EntryState[]): readonly EntryState[] {
  const load = (entry: EntryState): number => entry.users.size / entry.backend.weight
  const least = Math.min(...entries.map((entry) => load(entry)))
  return entries.filter((entry) => load(entry) === least)
}

/** One step of smooth weighted round robin. */
function nextRoundRobin(entries: readonly EntryState[]): EntryState | undefined {
  let total = 0
  let best: EntryState | undefined
  for (const entry of entries) {
    entry.current += entry.backend.weight
    total += entry.backend.weight
    if (best === undefined || entry.current > best.current) best = entry
  }
  if (best !== undefined) best.current -= total
  return best
}
