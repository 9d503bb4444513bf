/**
 * Looks for members while some are missing: calls them on this machine's links, and asks the seeds
 * that people named. At once when one is lost, then ever more rarely; never while all are there.
 * Who hears a member that it misses dials where the call came from, so one call is enough for both.
 *
 * A call proves only that its sender knows the swarm's id, and may be an old one repeated. So it is
 * a hint and no more: the dial proves who is there, hints for a member are few in a time, and for
 * members with a link there are none. Managers also answer machines that have a join token.
 */
import type { Clock } from '../../base/clock.ts'
import { errorText, isSwarmError } from '../../base/errors.ts'
import type { Logger } from '../../base/log.ts'
import type { Random } from '../../base/random.ts'
import { RetryLoop } from '../../base/retry-loop.ts'
import { rootDigest } from '../../identity/cluster-root.ts'
import { multiaddrOf, parseHostPort } from '../../mesh/addresses.ts'
import type { HostPort } from '../../mesh/addresses.ts'
import { BeaconEar, BeaconVoice, speakingAddresses } from '../../mesh/discovery/beacon.ts'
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

/** Bounds of the random pause between two calls; the upper one doubles. */
const TIMERS = { backoffMinMs: 500, backoffMaxMs: 600_000 }

/** Hints for one member within {@link HINTS_WINDOW_MS}: an old call can be repeated for ever. */
const HINTS_MAX = 12
const HINTS_WINDOW_MS = 60_000

/** How a node looks for others. */
export interface SearchSettings {
  /** Whether it speaks on its links, and answers there. */
  readonly isOnLink: boolean
  /** `host[:port]`, host names too: looked up anew each time. */
  readonly seeds: readonly string[]
}

interface Components {
  readonly mesh: MeshHost
  readonly store: StoreView
  readonly links: MemberLinks
  readonly clock: Clock
  readonly random: Random
  readonly log: Logger
  readonly onHostChange?: OnHostChange | undefined
}

interface Options {
  readonly nodeId: string
  readonly clusterId: string
  readonly listen: HostPort
  readonly search: SearchSettings
}

/** The search of one member. */
export class Discovery {
  readonly #components: Components
  readonly #options: Options
  readonly #key: Uint8Array
  readonly #loop: RetryLoop
  readonly #stop = new AbortController()
  readonly #undo: readonly (() => void)[]
  /** Resolves when calls can be heard; undefined: this node has no links. */
  readonly #ear: Promise<BeaconEar> | undefined
  /** When hints for a member were taken, oldest first. */
  readonly #hints = new Map<string, readonly number[]>()
  /** Which member answered at a seed. */
  readonly #seedOwners = new Map<string, string>()

  constructor(components: Components, options: Options) {
    const { mesh, store, onHostChange } = components
    this.#components = components
    this.#options = options
    this.#key = beaconKey('members', options.clusterId)
    const isLonely = /^(127\.|::1$)/.test(options.listen.host)
    this.#ear =
      options.search.isOnLink && !isLonely
        ? BeaconEar.open(components, (bytes, from) => this.#onDatagram(bytes, from))
        : undefined
    this.#loop = new RetryLoop(components, TIMERS, {
      isNeeded: () => mesh.peers().some(({ reachable }) => !reachable),
      attempt: () => this.#search(),
    })
    const soon = (): void => this.#loop.nudge()
    this.#undo = [
      mesh.onPeer(soon),
      store.onCommit((commit) => {
        if (commit.type === 'restored' || commit.changes.some(({ table }) => table === 'nodes'))
          soon()
      }),
      onHostChange?.(soon) ?? (() => {}),
    ]
    this.#loop.schedule(0)
  }

  async stop(): Promise<void> {
    for (const undo of this.#undo) undo()
    this.#loop.stop()
    this.#stop.abort()
    const ear = await this.#ear
    ear?.[Symbol.dispose]()
    await this.#loop.settled()
  }

  async #search(): Promise<void> {
    if (this.#ear !== undefined) await this.#call()
    for (const seed of this.#options.search.seeds) await this.#ask(seed)
  }

  async #call(): Promise<void> {
    const { log, random } = this.#components
    const { nodeId, listen } = this.#options
    using voice = await BeaconVoice.open(log, speakingAddresses(listen.host))
    const nonce = random.bytes(BEACON_NONCE_BYTES)
    await voice.send(encodeBeacon({ type: 'here', port: listen.port, nonce, nodeId }, this.#key))
  }

  async #ask(seed: string): Promise<void> {
    const { mesh, links, log } = this.#components
    const { signal } = this.#stop
    if (signal.aborted || links.isReached(this.#seedOwners.get(seed))) return
    const address = multiaddrOf(parseHostPort(seed))
    try {
      const nodeId = links.memberWith(await mesh.identify(address, signal))
      if (nodeId === undefined) {
        log.debug({ seed }, 'no member of this swarm answers at a seed')
        return
      }
      this.#seedOwners.set(seed, nodeId)
      links.hear(nodeId, address)
    } catch (error) {
      if (!isSwarmError(error)) throw error
      log.debug({ seed, err: errorText(error) }, 'a seed does not answer')
    }
  }

  #onDatagram(bytes: Uint8Array, from: Sender): void {
    const { store, links } = this.#components
    const root = store.cluster()?.rootPublicKey
    const seek = root === undefined ? undefined : beaconKey('joiners', rootDigest(root))
    const message = decodeBeacon(bytes, { here: this.#key, seek, answer: undefined })
    if (message === undefined || message.nodeId === this.#options.nodeId) return
    if (message.type === 'seek' && seek !== undefined) this.#answer(message.nonce, seek, from)
    if (message.type !== 'here' || links.isReached(message.nodeId)) return
    const address = multiaddrOf({ host: from.address, port: message.port })
    if (links.isHeard(message.nodeId, address) || !this.#takesHint(message.nodeId)) return
    links.hear(message.nodeId, address)
  }

  /** As large as the question, and only to who has a token: of no use against a third machine. */
  #answer(nonce: Uint8Array, key: Uint8Array, to: Sender): void {
    const { nodeId, listen } = this.#options
    if (this.#components.store.get('nodes', nodeId)?.certificate === undefined) return
    const answer = encodeBeacon({ type: 'answer', port: listen.port, nonce, nodeId }, key)
    void this.#ear?.then((ear) => ear.answer(answer, to))
  }

  #takesHint(nodeId: string): boolean {
    if (!this.#components.links.isMember(nodeId)) return false
    const nowMs = this.#components.clock.monotonicMs()
    const recent = (this.#hints.get(nodeId) ?? []).filter((at) => nowMs - at < HINTS_WINDOW_MS)
    if (recent.length >= HINTS_MAX) return false
    this.#hints.set(nodeId, [...recent, nowMs])
    return true
  }
}
