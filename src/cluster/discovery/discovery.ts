/**
 * Searches for unreachable members by announcing this node on the local networks and querying the
 * configured seeds. The search starts as soon as one of this node's links is down, backs off over
 * time, and does not run while all of them are up. A node that receives an announcement from a
 * member that it has lost contact with dials the announcement's source address, so one announcement
 * reconnects both sides.
 *
 * An announcement only proves that its sender knows the swarm's ID, and it may be a replay. It is
 * therefore only a hint: the dial authenticates the peer, hints for each member are rate-limited,
 * and hints for connected members are ignored. Managers also reply to machines that have a join
 * token.
 */
import { isSwarmError } from '../../base/errors.ts'
import { RetryLoop } from '../../base/retry-loop.ts'
import { rootDigest } from '../../identity/cluster-root.ts'
import { buildMultiaddr, parseHostPort, type HostPort } from '../../mesh/addresses.ts'
import { BeaconListener, BeaconAnnouncer, announceSources } from '../../mesh/discovery/beacon.ts'
import type { Sender } from '../../mesh/discovery/beacon.ts'
import {
  BEACON_NONCE_BYTES,
  beaconKey,
  decodeBeacon,
  encodeBeacon,
} from '../../mesh/discovery/beacon-message.ts'
import type { MeshHost } from '../../mesh/mesh.ts'
import type { StoreView } from '../../store/view.ts'
import type { MemberLinks } from '../links/member-links.ts'
import type { OnHostChange } from '../self-report.ts'
import type { BaseComponents } from '../../base/components.ts'

/** Bounds of the randomised backoff between searches. The range of the delay doubles each time. */
const BACKOFF = { backoffMinMs: 500, backoffMaxMs: 600_000 }

/** New members get this long to connect, because every announcement wakes the whole network. */
const CONNECT_WAIT_MS = 5_000

/**
 * Maximum number of hints accepted per member in {@link HINTS_WINDOW_MS}. The limit is needed
 * because an announcement can be replayed indefinitely.
 */
const HINTS_MAX = 12
const HINTS_WINDOW_MS = 60_000

/** Settings for the discovery of other nodes. */
export interface SearchSettings {
  /** Whether the node sends and answers announcements on its local networks. */
  readonly isOnLink: boolean
  /** Addresses as `host[:port]`. Host names are resolved again for each attempt. */
  readonly seeds: readonly string[]
}

interface Components extends BaseComponents {
  readonly mesh: MeshHost
  readonly store: StoreView
  readonly links: MemberLinks
  readonly onHostChange?: OnHostChange | undefined
}

interface Options {
  readonly nodeId: string
  readonly clusterId: string
  readonly listen: HostPort
  readonly search: SearchSettings
  /** Whether this node has only just joined, and so knows the members' current addresses. */
  readonly isNew: boolean
}

export class Discovery {
  readonly #components: Components
  readonly #options: Options
  readonly #key: Uint8Array
  readonly #loop: RetryLoop
  readonly #stop = new AbortController()
  readonly #unsubscribers: readonly (() => void)[]
  /** Resolves once announcements can be received. Undefined if local discovery is not in use. */
  readonly #listener: Promise<BeaconListener> | undefined
  /** The times at which hints for each member were accepted, oldest first. */
  readonly #hintTimes = new Map<string, readonly number[]>()
  /** The member that responded at each seed address. */
  readonly #nodeIdsBySeed = new Map<string, string>()

  constructor(components: Components, options: Options) {
    const { mesh, store, onHostChange } = components
    this.#components = components
    this.#options = options
    this.#key = beaconKey('members', options.clusterId)
    const isLoopback = /^(127\.|::1$)/.test(options.listen.host)
    this.#listener =
      options.search.isOnLink && !isLoopback
        ? BeaconListener.open(components, (bytes, from) => this.#onDatagram(bytes, from))
        : undefined
    this.#loop = new RetryLoop(components, BACKOFF, {
      isNeeded: () =>
        mesh.peers().some(({ reachable, link }) => !reachable && link === 'connecting'),
      attempt: () => this.#search(),
    })
    const nudge = (): void => this.#loop.nudge()
    const searchLater = (): void => this.#loop.scheduleWithin(CONNECT_WAIT_MS)
    this.#unsubscribers = [
      mesh.onPeer(({ reachable }) => (reachable ? searchLater() : nudge())),
      store.onCommit((commit) => {
        if (commit.type === 'restored' || commit.changes.some(({ table }) => table === 'nodes'))
          searchLater()
      }),
      onHostChange?.(nudge) ?? (() => {}),
    ]
    this.#loop.schedule(options.isNew ? CONNECT_WAIT_MS : 0)
  }

  async stop(): Promise<void> {
    for (const unsubscribe of this.#unsubscribers) unsubscribe()
    this.#loop.stop()
    this.#stop.abort()
    const listener = await this.#listener
    listener?.[Symbol.dispose]()
    await this.#loop.settled()
  }

  async #search(): Promise<void> {
    if (this.#listener !== undefined) await this.#announce()
    for (const seed of this.#options.search.seeds) await this.#querySeed(seed)
  }

  async #announce(): Promise<void> {
    const { log, random } = this.#components
    const { nodeId, listen } = this.#options
    using announcer = await BeaconAnnouncer.open(log, announceSources(listen.host))
    const nonce = random.bytes(BEACON_NONCE_BYTES)
    await announcer.send(
      encodeBeacon({ type: 'here', port: listen.port, nonce, nodeId }, this.#key),
    )
  }

  async #querySeed(seed: string): Promise<void> {
    const { mesh, links, log } = this.#components
    const { signal } = this.#stop
    if (signal.aborted || links.hasDirectLink(this.#nodeIdsBySeed.get(seed))) return
    try {
      const address = buildMultiaddr(parseHostPort(seed))
      const nodeId = links.nodeIdForPeer(await mesh.identify(address, signal))
      if (nodeId === undefined) {
        log.debug({ seed }, 'the peer at a seed address is not a member of this swarm')
        return
      }
      this.#nodeIdsBySeed.set(seed, nodeId)
      links.addDiscovered(nodeId, address)
    } catch (error) {
      if (!isSwarmError(error)) throw error
      log.debug({ seed, err: error }, 'seed is not responding')
    }
  }

  #onDatagram(bytes: Uint8Array, from: Sender): void {
    const { store, links } = this.#components
    const root = store.cluster()?.rootPublicKey
    const seek = root === undefined ? undefined : beaconKey('joiners', rootDigest(root))
    const message = decodeBeacon(bytes, { here: this.#key, seek, answer: undefined })
    if (message === undefined || message.nodeId === this.#options.nodeId) return
    if (message.type === 'seek' && seek !== undefined) this.#replyToSeek(message.nonce, seek, from)
    if (message.type !== 'here' || links.hasDirectLink(message.nodeId)) return
    const address = buildMultiaddr({ host: from.address, port: message.port })
    if (links.isDiscovered(message.nodeId, address) || !this.#acceptHint(message.nodeId)) return
    links.addDiscovered(message.nodeId, address)
  }

  /**
   * Replies to a joining node's query. The reply is no larger than the query, and a valid query
   * requires a join token, so this cannot be used to amplify traffic against a third machine.
   */
  #replyToSeek(nonce: Uint8Array, key: Uint8Array, to: Sender): void {
    const { nodeId, listen } = this.#options
    if (this.#components.store.get('nodes', nodeId)?.certificate === undefined) return
    const reply = encodeBeacon({ type: 'answer', port: listen.port, nonce, nodeId }, key)
    void this.#listener?.then((listener) => listener.reply(reply, to))
  }

  #acceptHint(nodeId: string): boolean {
    if (!this.#components.links.isMember(nodeId)) return false
    const nowMs = this.#components.clock.monotonicMs()
    const recent = (this.#hintTimes.get(nodeId) ?? []).filter((at) => nowMs - at < HINTS_WINDOW_MS)
    if (recent.length >= HINTS_MAX) return false
    this.#hintTimes.set(nodeId, [...recent, nowMs])
    return true
  }
}
